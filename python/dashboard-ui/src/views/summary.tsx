// The first tab of an object's page.

import type { ComponentChildren } from "preact";
import { Badge, Card, ObjectLink } from "../components/basics";
import { age, decodeBase64, tone } from "../format";
import { href } from "../route";
import type { Details, Kind } from "../types";

function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  const isEmpty = !children || (Array.isArray(children) && !children.length);
  return isEmpty ? null : (
    <>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </>
  );
}

function Grid({ title, headings, rows }: { title: string; headings: string[]; rows: ComponentChildren[][] }) {
  if (!rows.length) return null;
  return (
    <Card title={title}>
      <table class="plain">
        <thead>
          <tr>
            {headings.map((heading) => (
              <th key={heading}>{heading}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((cells, at) => (
            <tr key={at}>
              {cells.map((cell, column) => (
                <td key={column}>{cell}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Card>
  );
}

function Metadata({ kind, namespace, details }: { kind: Kind; namespace?: string; details: Details }) {
  const { metadata, owners, node } = details;
  const time = (timestamp?: string) => timestamp && `${timestamp} (${age(timestamp)} ago)`;
  return (
    <Card title="Metadata">
      <dl class="facts">
        <Fact name="Namespace">{namespace && <a href={href("namespaces", { name: namespace })}>{namespace}</a>}</Fact>
        <Fact name="Created">{time(metadata.creationTimestamp)}</Fact>
        <Fact name="Deletion">{metadata.deletionTimestamp}</Fact>
        <Fact name="Finalizers">{metadata.finalizers?.join(", ")}</Fact>
        <Fact name="Owners">
          {owners.map((owner, at) => (
            <ObjectLink key={at} to={{ ...owner, namespace }} short />
          ))}
        </Fact>
        <Fact name="Node">{node && <a href={href("nodes", { name: node })}>{node}</a>}</Fact>
        <Fact name="Labels">
          {Object.entries(metadata.labels ?? {}).map(([key, value]) => (
            <a key={key} class="chip" href={href(kind.id, { namespace, labels: `${key}=${value}` })}>
              {key}={value}
            </a>
          ))}
        </Fact>
        <Fact name="Annotations">
          {Object.entries(metadata.annotations ?? {}).map(([key, value]) => (
            <div key={key} class="annotation">
              <span class="muted">{key}:</span> {value}
            </div>
          ))}
        </Fact>
      </dl>
    </Card>
  );
}

export function Summary(props: { kind: Kind; namespace?: string; details: Details }) {
  const { secret, revealed, containers, conditions } = props.details;
  return (
    <>
      <Metadata {...props} />
      <Grid
        title="Data"
        headings={["Key", "Value"]}
        rows={Object.entries(secret ?? {}).map(([key, value]) => [
          key,
          revealed ? <pre key={key}>{decodeBase64(value)}</pre> : value,
        ])}
      />
      <Grid
        title="Containers"
        headings={["Name", "State", "Ready", "Restarts", "Image"]}
        rows={containers.map(({ name, state, ready, restarts, image }) => [
          name,
          <Badge key={name} tone={tone(state)}>
            {state}
          </Badge>,
          ready ? "yes" : "no",
          restarts,
          image,
        ])}
      />
      <Grid
        title="Conditions"
        headings={["Type", "Status", "Since", "Reason", "Message"]}
        rows={conditions.map((each) => [
          each.type,
          each.status,
          age(each.lastTransitionTime),
          each.reason,
          each.message,
        ])}
      />
    </>
  );
}
