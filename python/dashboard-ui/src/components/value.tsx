// One value in a list or a summary: text, a badge, a link, a meter or a block of code.

import { useContext } from "preact/hooks";
import { referenceHref, Session } from "../kinds";
import type { Reference, Value } from "../types";
import { Badge, Meter } from "./basics";

/** The object that a cell of `knarr get` names. */
function referenceOf(resource: string, { column = "", text }: Value): Reference | undefined {
  const [first = "", name] = text.split("/");
  if (name && ["Object", "Reference", "Role"].includes(column)) return { kind: first, name };
  if (name && column === "Claim") return { kind: "PersistentVolumeClaim", namespace: first, name };
  if (["Node", "StorageClass"].includes(column)) return { kind: column, name: text };
  if (column === "Volume" && resource === "persistentvolumeclaims") return { kind: "PersistentVolume", name: text };
  if (column === "Class" && resource === "ingresses.networking.k8s.io") return { kind: "IngressClass", name: text };
  return undefined;
}

export function isAbsent(text: string): boolean {
  return ["", "<none>", "<unset>"].includes(text);
}

export function ValueView(props: { value: Value; resource: string; namespace?: string; tabIndex?: number }) {
  const { kinds } = useContext(Session);
  const { value, resource, namespace, tabIndex } = props;
  if (value.code) return <pre class="code">{value.text}</pre>;
  if (value.tone) return <Badge tone={value.tone}>{value.text}</Badge>;
  if (isAbsent(value.text)) return <span class="muted">–</span>;
  if (value.percent !== undefined) return <Meter percent={value.percent}>{value.text}</Meter>;
  const to = value.to ?? referenceOf(resource, value);
  const target = to && referenceHref(kinds, { namespace, ...to });
  return target ? (
    <a href={target} tabIndex={tabIndex}>
      {value.text}
    </a>
  ) : (
    <span>{value.text}</span>
  );
}
