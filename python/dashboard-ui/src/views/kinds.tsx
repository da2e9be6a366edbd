import { useContext, useLayoutEffect, useRef } from "preact/hooks";
import { Card } from "../components/basics";
import { pluralTitle, Session } from "../kinds";
import { href, type Params, route, setParams } from "../route";
import type { Kind } from "../types";

function names(kind: Kind): string[] {
  return [kind.id, kind.plural, kind.kind.toLowerCase(), ...kind.shortNames];
}

function matching(kinds: Kind[], filter = ""): { matches: Kind[]; best?: Kind } {
  const word = filter.trim().toLowerCase();
  const matches = kinds.filter((kind) => names(kind).some((name) => name.includes(word)));
  return { matches, best: word ? (matches.find((kind) => names(kind).includes(word)) ?? matches[0]) : undefined };
}

export function KindsPage({ params }: { params: Params }) {
  const { kinds } = useContext(Session);
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => input.current?.focus(), []);
  const { matches, best } = matching(kinds, params.filter);
  const hrefOf = (kind: Kind) => href(kind.id, { namespace: params.namespace });
  return (
    <>
      <h1>All kinds</h1>
      <form
        class="toolbar"
        onSubmit={(event) => {
          event.preventDefault();
          const chosen = matching(kinds, route.value.params.filter).best;
          if (chosen) location.hash = hrefOf(chosen);
        }}
      >
        <input
          type="search"
          aria-label="Kind"
          placeholder="Kind or short name, then Enter"
          spellcheck={false}
          ref={input}
          value={params.filter ?? ""}
          onInput={(event) => setParams({ filter: event.currentTarget.value })}
        />
      </form>
      <div class="kinds">
        {[...new Set(matches.map((kind) => kind.group))].map((group) => (
          <Card key={group} title={group || "core"}>
            {matches
              .filter((kind) => kind.group === group)
              .map((kind) => (
                <a key={kind.id} href={hrefOf(kind)} class={kind === best ? "selected" : undefined}>
                  {pluralTitle(kind)} <span class="muted">{kind.shortNames.join(", ")}</span>
                </a>
              ))}
          </Card>
        ))}
      </div>
      {!matches.length && <p class="empty">Nothing found.</p>}
    </>
  );
}
