import { Field, Toggle } from "../components/basics";
import { LogView } from "../components/logs";
import { dataUrl } from "../data";
import { type Params, setParams } from "../route";

const PERIODS = { "15m": "15 minutes", "1h": "hour", "6h": "6 hours", "24h": "day", "168h": "week" };

/** scope: what the page around it has already chosen. */
export function LogSearch({ params, scope }: { params: Params; scope?: Params }) {
  const { grep, follow, since = scope?.pod ? "all" : "1h" } = params;
  const system = params.system === "true";
  const chosen = system ? { system: "true" } : { namespace: params.namespace, labels: params.labels };
  const url = dataUrl("search", { ...(scope ?? chosen), grep, follow, since: since === "all" ? "" : since });
  return (
    <>
      <div class="toolbar">
        <Field params={params} name="grep" label="Regular expression, then Enter" search />
        {!scope && !system && <Field params={params} name="labels" label="Labels: app=web" />}
        <select aria-label="Period" value={since} onChange={(event) => setParams({ since: event.currentTarget.value })}>
          {Object.entries(PERIODS).map(([value, text]) => (
            <option key={value} value={value}>
              Last {text}
            </option>
          ))}
          <option value="all">All stored lines</option>
        </select>
        <Toggle params={params} name="follow">
          Follow
        </Toggle>
        {!scope && (
          <Toggle params={params} name="system">
            knarr's own logs
          </Toggle>
        )}
      </div>
      <LogView url={url} follow={follow === "true"} namespaced={!scope && !system} ofOnePod={!!scope?.pod} />
    </>
  );
}

export function SearchPage({ params }: { params: Params }) {
  return (
    <>
      <h1>Log search</h1>
      <LogSearch params={params} />
    </>
  );
}
