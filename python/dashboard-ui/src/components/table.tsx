// A live table of any size. Only the visible rows exist, and only the blocks around them are fetched. The table sticks
// to the top of a tall empty element, whose scroll position selects the first row.

import { useEffect, useRef, useState } from "preact/hooks";
import { dataUrl, usePoll } from "../data";
import { age, count, tone } from "../format";
import { focusTable } from "../keyboard";
import { objectHref } from "../kinds";
import { type Params, setParams } from "../route";
import type { Row, TableWindow } from "../types";
import { Badge, Field, Loading, Problem, Toggle } from "./basics";
import { useSize } from "./size";

const ROW_HEIGHT = 36; // as in the style sheet
const BLOCK_ROWS = 100;
const SCROLL_HEIGHT_MAX = 8_000_000; // browsers limit the height of an element
const COLUMN_CHARACTERS_MAX = 64;
const MESSAGE_CHARACTERS_MIN = 30;

interface Column {
  name: string;
  text: (row: Row) => string;
}

interface Props {
  resource: string;
  params: Params;
  /** namespace, labels and fields, which the API server applies. */
  selection: Params;
  /** The table is a page of its own, where the user chooses the labels: the scope of its kind. */
  standalone?: "namespaced" | "cluster";
}

function isLoading(data: TableWindow): boolean {
  return !data.complete && !data.error;
}

function columnsOf(data: TableWindow, { selection, params }: Props): Column[] {
  const columns: Column[] = data.columns.flatMap(({ name, wide }, at) => {
    if (name === "Object" && selection.fields) return []; // the Events of one object
    if (wide && params.wide !== "true" && name !== "Node") return [];
    return { name, text: name === "Age" ? (row: Row) => age(row.created) : (row: Row) => row.cells[at] ?? "" };
  });
  if (!selection.namespace && data.rows.some((row) => row.namespace)) {
    columns.splice(1, 0, { name: "Namespace", text: (row) => row.namespace });
  }
  return columns;
}

function Cell({ column, text }: { column: string; text: string }) {
  if (text === "<none>" || text === "<unset>") return <span class="muted">–</span>;
  if (column === "Node" && text) {
    return (
      <a href={objectHref("nodes", "", text)} tabIndex={-1}>
        {text}
      </a>
    );
  }
  const hasTone = ["Status", "Phase"].includes(column) || (column === "Type" && text === "Warning");
  return hasTone && text ? <Badge tone={tone(text)}>{text}</Badge> : text;
}

function Heading({ name, sort, descending }: { name: string; sort: string; descending: boolean }) {
  const direction = descending ? "descending" : "ascending";
  const change = { sort: name, descending: name === sort && !descending ? "true" : "" };
  return (
    <th aria-sort={name === sort ? direction : undefined}>
      <button type="button" onClick={() => setParams(change)}>
        {name}
      </button>
    </th>
  );
}

function Toolbar({ params, standalone, data, failed }: Props & { data?: TableWindow; failed: boolean }) {
  return (
    <div class="toolbar">
      <input
        type="search"
        aria-label="Filter"
        placeholder="Filter: words, or !word to exclude"
        spellcheck={false}
        value={params.filter ?? ""}
        onInput={(event) => setParams({ filter: event.currentTarget.value })}
        onKeyDown={(event) => ["Enter", "ArrowDown"].includes(event.key) && focusTable()}
      />
      {standalone && <Field params={params} name="labels" label="Labels: app=web" />}
      <Toggle params={params} name="wide">
        All columns
      </Toggle>
      {data && (
        <output class="muted">
          {params.filter && `${count(data.matching)} of `}
          {count(data.total)} {data.total === 1 ? "object" : "objects"}
          {!data.complete && !failed && ", loading…"}
        </output>
      )}
    </div>
  );
}

export function Table(props: Props) {
  const { resource, params, selection } = props;
  const [scroller, { height }] = useSize<HTMLDivElement>();
  const [scrollTop, setScrollTop] = useState(0);
  const [chosen, setChosen] = useState(0);
  const [block, setBlock] = useState(0);
  const widths = useRef(new Map<string, number>()); // they only grow, so that columns do not jump while scrolling

  const sort = params.sort ?? (resource === "events" ? "Last Seen" : "");
  const ordering = { filter: params.filter, sort, descending: params.descending };
  const window = { offset: `${Math.max(0, block - 1) * BLOCK_ROWS}`, count: `${3 * BLOCK_ROWS}` };
  const subject = dataUrl("table", { resource, ...selection });
  const url = dataUrl("table", { resource, ...selection, ...ordering, ...window });
  const { data, error } = usePoll(url, 1, subject, isLoading);

  const matching = data?.matching ?? 0;
  const pageRows = Math.max(1, Math.floor(height / ROW_HEIGHT) - 1);
  const firstMax = Math.max(0, matching - pageRows);
  const step = Math.min(ROW_HEIGHT, SCROLL_HEIGHT_MAX / firstMax);
  const first = Math.min(firstMax, Math.round(scrollTop / step));
  const shown = Math.min(pageRows, matching - first);
  const selected = Math.max(first, Math.min(chosen, first + shown - 1));
  const rowAt = (index: number) => data?.rows[index - data.offset];
  const hrefOf = (row: Row) => objectHref(resource, row.namespace, row.name);

  useEffect(() => setBlock(Math.floor(first / BLOCK_ROWS)), [first]);
  // biome-ignore lint/correctness/useExhaustiveDependencies: other rows start at the top
  useEffect(() => {
    scroller.current?.scrollTo({ top: 0 });
    setChosen(0);
  }, [subject, params.filter, sort, params.descending]);

  function onKeyDown(event: KeyboardEvent): void {
    if (event.target !== event.currentTarget || event.ctrlKey || event.metaKey || event.altKey) return;
    const row = rowAt(selected);
    if (event.key === "Enter" && row) location.hash = hrefOf(row);
    const down = { j: 1, ArrowDown: 1, PageDown: pageRows, End: matching };
    const moves: Record<string, number> = { ...down, k: -1, ArrowUp: -1, PageUp: -pageRows, Home: -matching };
    const move = moves[event.key];
    if (move === undefined) return;
    event.preventDefault();
    const next = Math.max(0, Math.min(matching - 1, selected + move));
    const top = Math.max(next - pageRows + 1, Math.min(first, next)) * step;
    setChosen(next);
    setScrollTop(top);
    scroller.current?.scrollTo({ top });
  }

  const columns = data ? columnsOf(data, props) : [];
  const characters = columns.map(({ name, text }) => {
    const longest = Math.max(name.length + 2, ...(data?.rows ?? []).map((row) => text(row).length));
    widths.current.set(name, Math.min(COLUMN_CHARACTERS_MAX, Math.max(longest, widths.current.get(name) ?? 0)));
    return (widths.current.get(name) ?? 0) + 4;
  });
  const sum = characters.reduce((total, each) => total + each, 0);
  const hasMessage = columns.some(({ name }) => name === "Message"); // it gets all the space that is left
  const spare = hasMessage ? Math.max(0, (widths.current.get("Message") ?? 0) - MESSAGE_CHARACTERS_MIN) : 0;
  const widthOf = (name: string, own = 0) =>
    !hasMessage ? `${(100 * own) / sum}%` : name === "Message" ? "auto" : `${own}ch`;
  const failure = error ?? data?.error;

  function renderRow(index: number) {
    const row = rowAt(index);
    return (
      <tr key={index} aria-rowindex={index + 2} class={index === selected ? "selected" : undefined}>
        {columns.map(({ name, text }, at) => (
          <td key={name} title={row && text(row)}>
            {row && at === 0 && (
              <a href={hrefOf(row)} tabIndex={-1}>
                {text(row)}
              </a>
            )}
            {row && at > 0 && <Cell column={name} text={text(row)} />}
          </td>
        ))}
      </tr>
    );
  }

  return (
    <>
      <Toolbar {...props} data={data} failed={!!failure} />
      <Problem failure={failure} namespaced={props.standalone === "namespaced"} />
      <section
        class="card rows"
        aria-label="Rows"
        data-table
        // biome-ignore lint/a11y/noNoninteractiveTabindex: it scrolls, and the keys move its selection
        tabIndex={0}
        ref={scroller}
        onKeyDown={onKeyDown}
        onScroll={(event) => setScrollTop(event.currentTarget.scrollTop)}
      >
        {matching > 0 ? (
          <div style={{ height: `${height + firstMax * step}px` }}>
            <table aria-rowcount={matching + 1} style={{ minWidth: `${(sum - spare) * 0.92}ch` }}>
              <colgroup>
                {columns.map(({ name }, at) => (
                  <col key={name} style={{ width: widthOf(name, characters[at]) }} />
                ))}
              </colgroup>
              <thead>
                <tr>
                  {columns.map(({ name }) => (
                    <Heading key={name} name={name} sort={sort} descending={params.descending === "true"} />
                  ))}
                </tr>
              </thead>
              <tbody>{Array.from({ length: shown }, (_, at) => renderRow(first + at))}</tbody>
            </table>
          </div>
        ) : (
          !failure && (data?.complete ? <p class="empty">Nothing found.</p> : <Loading />)
        )}
      </section>
    </>
  );
}
