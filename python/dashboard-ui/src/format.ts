export type Tone = "good" | "warning" | "bad" | "neutral";

export function count(value: number): string {
  return value.toLocaleString("en-US");
}

export function cores(value: number): string {
  return value.toLocaleString("en-US", { maximumSignificantDigits: value < 1000 ? 3 : 6, maximumFractionDigits: 3 });
}

export function bytes(value: number): string {
  const power = Math.min(5, Math.max(0, Math.floor(Math.log2(value) / 10)));
  return `${Number((value / 1024 ** power).toPrecision(3))} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** The time since an RFC 3339 timestamp. */
export function age(timestamp: string | undefined): string {
  const seconds = Math.max(0, (Date.now() - Date.parse(timestamp ?? "")) / 1000);
  if (Number.isNaN(seconds)) return "";
  if (seconds < 120) return `${Math.floor(seconds)}s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)}m`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)}h` : `${Math.floor(seconds / 86400)}d`;
}

/** A log line without a terminal's color codes. Other control characters are escaped. */
export function printable(line: string): string {
  const escaped = line
    .replace(/\r$/, "")
    .replace(/(?!\t)\p{Cc}/gu, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
  return escaped.replace(/\\x1b\[[\d;]*m/g, "");
}

/** The text of a Secret's value. Bytes that are not UTF-8 stay in base64. */
export function decodeBase64(value: string): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(value), (char) => char.charCodeAt(0)));
  } catch {
    return `base64: ${value}`;
  }
}
