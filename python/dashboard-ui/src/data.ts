// Requests to `knarr dashboard`. A hidden tab sends none: a browser allows only six connections to one server.

import { useEffect, useState } from "preact/hooks";
import { type Params, queryString, token } from "./route";
import { Store, useStore, visible } from "./store";
import type { Failure, LogRecord } from "./types";

const STOPPED: Failure = { code: 0, message: "knarr dashboard does not respond. Is it still running?" };

export const rejectedToken = new Store<string | null>(null);

class RequestError extends Error {
  constructor(readonly failure: Failure) {
    super(failure.message);
  }
}

function failureOf(error: unknown): Failure {
  return error instanceof RequestError ? error.failure : STOPPED;
}

export function dataUrl(name: string, params: Params = {}): string {
  return `data/${name}${queryString(params)}`;
}

async function request(url: string, signal: AbortSignal): Promise<Response> {
  const sent = token.value;
  const response = await fetch(url, { signal, headers: { Authorization: `Bearer ${encodeURIComponent(sent)}` } });
  if (response.status === 401) rejectedToken.set(sent);
  if (response.ok) return response;
  const unexpected = { code: response.status, message: "knarr dashboard failed. Its output says why." };
  throw new RequestError(await response.json().catch(() => unexpected));
}

export interface Result<T> {
  data?: T;
  error?: Failure;
}

/**
 * Requests a URL again and again. After an error, the last data stays.
 * subject: while it is the same, the data of the previous URL stays until the new one has arrived.
 * isLoading: whether to ask again at once, because the data is not complete yet.
 */
export function usePoll<T>(url: string, seconds: number, subject = url, isLoading?: (data: T) => boolean): Result<T> {
  const [result, setResult] = useState<Result<T> & { subject?: string }>({});
  const isVisible = useStore(visible);
  useEffect(() => {
    if (!isVisible) return;
    const abort = new AbortController();
    let timer = 0;
    async function poll(): Promise<void> {
      let delay = seconds * 1000;
      try {
        const data: T = await (await request(url, abort.signal)).json();
        if (abort.signal.aborted) return;
        setResult({ data, subject });
        if (isLoading?.(data)) delay = 250;
      } catch (error) {
        if (abort.signal.aborted) return;
        setResult((last) => ({ ...(last.subject === subject && last), error: failureOf(error), subject }));
        delay = Math.min(delay, 2000);
      }
      timer = setTimeout(poll, delay);
    }
    poll();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [url, seconds, subject, isLoading, isVisible]);
  return result.subject === subject ? result : {};
}

/** Reads JSON lines until they end or are aborted. A failure is the last record. */
export async function readRecords(
  url: string,
  signal: AbortSignal,
  receive: (records: LogRecord[]) => void,
): Promise<void> {
  try {
    const reader = (await request(url, signal)).body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop() ?? "";
      receive(lines.map((line) => JSON.parse(line)));
    }
  } catch (error) {
    if (!signal.aborted) receive([{ error: failureOf(error) }]);
  }
}
