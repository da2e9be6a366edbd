// The newest lines of a stream of logs.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { readRecords } from "../data";
import { count, printable } from "../format";
import { objectHref } from "../kinds";
import { href } from "../route";
import { useStore, visible } from "../store";
import type { Failure, LogLine } from "../types";
import { Loading, Message, Problem } from "./basics";

const LINES_MAX = 1000;
const NOTICES_MAX = 5;
const RENDER_MILLISECONDS = 200;

interface Logs {
  lines: (LogLine & { id: number })[];
  notices: string[];
  ended: boolean;
  error?: Failure;
}

/** attempt: a new number reads the stream again. */
function useLogs(url: string, follow: boolean, attempt: number): Logs | undefined {
  const [logs, setLogs] = useState<Logs>();
  const paused = !useStore(visible) && follow;
  // biome-ignore lint/correctness/useExhaustiveDependencies: see `attempt`
  useEffect(() => {
    if (paused) return;
    const abort = new AbortController();
    const current: Logs = { lines: [], notices: [], ended: false };
    let changed = true;
    let id = 0;
    setLogs(undefined);
    const render = () => {
      if (changed && !abort.signal.aborted) setLogs({ ...current, lines: [...current.lines] });
      changed = false;
    };
    const timer = setInterval(render, RENDER_MILLISECONDS);
    readRecords(url, abort.signal, (records) => {
      for (const record of records) {
        if ("error" in record) current.error = record.error;
        else if ("notice" in record) current.notices = [...current.notices, record.notice].slice(-NOTICES_MAX);
        else current.lines.push({ ...record, id: id++ });
      }
      current.lines = current.lines.slice(-LINES_MAX);
      changed = true;
    }).then(() => {
      current.ended = changed = true;
      clearInterval(timer);
      render();
    });
    return () => abort.abort();
  }, [url, paused, attempt]);
  return logs;
}

/** Without the date, if that is today. */
function localTime(timestamp: string): string {
  const today = new Date().toLocaleDateString("sv-SE"); // this locale writes ISO 8601
  return timestamp && new Date(timestamp).toLocaleString("sv-SE").replace(`${today} `, "");
}

/** source: how much of its origin a line names. */
function Line({ line, source }: { line: LogLine; source: "pod" | "container" | "none" }) {
  return useMemo(
    () => (
      <div class="line">
        <time title={line.time}>{localTime(line.time)}</time>
        {source === "container" && <b class="muted">{line.container}</b>}
        {line.pod && source === "pod" && (
          <a
            href={href("pods", {
              namespace: line.namespace,
              name: line.pod,
              container: line.container,
              tab: "logs",
              stored: "true",
            })}
            tabIndex={-1}
            title={`${line.namespace}/${line.pod}`}
          >
            {line.pod}/{line.container}
          </a>
        )}
        {line.component && (
          <a href={objectHref("nodes", "", line.node ?? "")} tabIndex={-1}>
            {line.node}/{line.component}
          </a>
        )}
        <span>{printable(line.message)}</span>
      </div>
    ),
    [line, source],
  );
}

/** filter: text that a line must contain, in any case. ofOnePod: lines do not repeat the name of their pod. */
export function LogView(props: {
  url: string;
  follow: boolean;
  filter?: string;
  namespaced?: boolean;
  ofOnePod?: boolean;
}) {
  const [attempt, setAttempt] = useState(0);
  const logs = useLogs(props.url, props.follow, attempt);
  const box = useRef<HTMLElement>(null);
  const atEnd = useRef(true);
  const filter = props.filter?.toLowerCase() ?? "";
  const lines = logs?.lines.filter((line) => line.message.toLowerCase().includes(filter)) ?? [];
  const failure = logs?.error;
  const hasOneContainer = lines.every((line) => line.container === lines[0]?.container);
  const source = !props.ofOnePod ? "pod" : hasOneContainer ? "none" : "container";
  useLayoutEffect(() => {
    if (atEnd.current) box.current?.scrollTo({ top: box.current.scrollHeight });
  });
  return (
    <>
      {failure?.code === 0 ? (
        <Message tone="bad">{failure.message}</Message>
      ) : (
        <Problem failure={failure} namespaced={props.namespaced} />
      )}
      {logs?.notices.map((notice, at) => (
        <Message key={at} tone="warning">
          {notice}
        </Message>
      ))}
      <section
        class="card logs"
        aria-label="Log lines"
        data-table
        // biome-ignore lint/a11y/noNoninteractiveTabindex: it scrolls
        tabIndex={0}
        ref={box}
        onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) => {
          atEnd.current = scrollHeight - scrollTop - clientHeight < 20;
        }}
      >
        {lines.map((line) => (
          <Line key={line.id} line={line} source={source} />
        ))}
        {!lines.length && !failure && (logs?.ended || props.follow ? <p class="empty">No lines.</p> : <Loading />)}
      </section>
      <div class="toolbar">
        <button type="button" onClick={() => setAttempt(attempt + 1)}>
          Reload
        </button>
        <output class="muted">
          {count(lines.length)} {lines.length === 1 ? "line" : "lines"}
          {logs?.lines.length === LINES_MAX && "; older ones are not shown"}
          {props.follow && (logs?.ended ? "; the stream has ended" : "; following")}
        </output>
      </div>
    </>
  );
}
