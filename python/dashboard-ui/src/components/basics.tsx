import type { ComponentChildren } from "preact";
import { useContext } from "preact/hooks";
import type { Tone } from "../format";
import { referenceHref, Session } from "../kinds";
import { href, type Params, route, setParams } from "../route";
import type { Failure, Reference } from "../types";

interface Parent {
  children: ComponentChildren;
}

export function Badge({ tone, children }: Parent & { tone: Tone }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Message({ tone, children }: Parent & { tone: Tone }) {
  return (
    <p class={`message ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {children}
    </p>
  );
}

export function Meter({ percent, children }: Parent & { percent: number }) {
  return (
    <div class="meter">
      {children}
      <div class="bar">
        <span class={percent >= 90 ? "warning" : undefined} style={{ width: `${percent}%` }} />
      </div>
    </div>
  );
}

export function Loading() {
  return <p class="empty">Loading…</p>;
}

/**
 * banner: the one message about the connection, which the other places leave out.
 * namespaced: the request may be allowed in the kubeconfig's namespace.
 */
export function Problem(props: { failure?: Failure | null; banner?: boolean; namespaced?: boolean }) {
  const { cluster } = useContext(Session);
  const { failure } = props;
  const { page, params } = route.value;
  if (!failure) return null;
  if (failure.code === 0 && !props.banner) return <p class="empty">Waiting for the connection…</p>;
  const own = failure.code === 403 && props.namespaced && params.namespace !== cluster?.namespace && cluster?.namespace;
  return (
    <Message tone={failure.code === 403 ? "neutral" : "bad"}>
      {failure.code === 0 && <strong>No connection, so this page may be out of date. </strong>}
      {failure.code === 403 && <strong>No access. </strong>}
      {failure.message} {own && <a href={href(page, { ...params, namespace: own })}>Try namespace {own}</a>}
    </Message>
  );
}

export function Card(props: Parent & { title: string; aside?: ComponentChildren; class?: string }) {
  return (
    <section class={`card ${props.class ?? ""}`} aria-label={props.title}>
      <header>
        <h2>{props.title}</h2>
        {props.aside}
      </header>
      {props.children}
    </section>
  );
}

/** short: without the namespace. */
export function ObjectLink({ to, short }: { to: Reference; short?: boolean }) {
  const target = referenceHref(useContext(Session).kinds, to);
  const text = `${to.kind} ${to.namespace && !short ? `${to.namespace}/` : ""}${to.name}`;
  return target ? <a href={target}>{text}</a> : <span>{text}</span>;
}

/** A checkbox for a parameter of the URL. */
export function Toggle({ params, name, children }: Parent & { params: Params; name: string }) {
  return (
    <label class="toggle">
      <input
        type="checkbox"
        checked={params[name] === "true"}
        onChange={(event) => setParams({ [name]: event.currentTarget.checked ? "true" : "" })}
      />
      {children}
    </label>
  );
}

/** A text field for a parameter of the URL, which changes on Enter or when the field is left. */
export function Field(props: { params: Params; name: string; label: string; search?: boolean; list?: string }) {
  const value = props.params[props.name] ?? "";
  return (
    <input
      type={props.search ? "search" : "text"}
      name={props.name}
      list={props.list}
      aria-label={props.label}
      placeholder={props.label}
      autocomplete="off"
      spellcheck={false}
      ref={(input) => {
        if (input && input !== document.activeElement) input.value = value;
      }}
      onChange={(event) => setParams({ [props.name]: event.currentTarget.value.trim() })}
    />
  );
}
