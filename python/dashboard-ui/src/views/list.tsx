import { Table } from "../components/table";
import { pluralTitle } from "../kinds";
import type { Params } from "../route";
import type { Kind } from "../types";

export function ListPage({ kind, params }: { kind: Kind; params: Params }) {
  const selection = { namespace: kind.namespaced ? params.namespace : "", labels: params.labels };
  return (
    <>
      <h1>
        {pluralTitle(kind)} <small>{kind.group}</small>
      </h1>
      <Table
        resource={kind.id}
        params={params}
        selection={selection}
        standalone={kind.namespaced ? "namespaced" : "cluster"}
      />
    </>
  );
}
