// Every node as a square on a canvas: its health, or for a healthy node its load.

import { useLayoutEffect, useState } from "preact/hooks";
import { objectHref } from "../kinds";
import { useStore } from "../store";
import { color, theme } from "../theme";
import type { Load, Nodes } from "../types";
import { useSize } from "./size";

const HEIGHT_MAX = 110;
const DENSE_HEIGHT_MAX = 320; // for squares that are already small
const DENSE_SIDE = 10;
const SIDE_MAX = 44;
const LOAD_STEPS = 5;

/** The largest squares that fit. side: including the gap. */
function layout(nodes: number, width: number): { side: number; columns: number; height: number } {
  for (let side = SIDE_MAX; ; side--) {
    const columns = Math.max(1, Math.floor(width / side));
    const height = Math.ceil(nodes / columns) * side;
    if (height <= (side > DENSE_SIDE ? HEIGHT_MAX : DENSE_HEIGHT_MAX) || side === 2) return { side, columns, height };
  }
}

/** The name of a color of the theme. */
function shade(state: string, percent: number | null): string {
  if (state === "NotReady") return "map-down";
  if (state === "Cordoned") return "map-cordoned";
  if (state !== "Ready") return "map-pressure";
  return `load-${Math.min(LOAD_STEPS - 1, Math.floor(((percent ?? 0) * LOAD_STEPS) / 100))}`;
}

function describe(nodes: Nodes, index: number): string {
  const loads = { CPU: nodes.cpu[index], memory: nodes.memory[index], pods: nodes.pods[index] };
  const known = Object.entries(loads).flatMap(([name, percent]) => (percent == null ? [] : `${name} ${percent}%`));
  return [nodes.names[index], nodes.states[index], ...known].join(" · ");
}

function Legend() {
  const swatch = (name: string) => <i key={name} style={{ background: `var(--${name})` }} />;
  return (
    <span class="legend">
      <span>0% {Array.from({ length: LOAD_STEPS }, (_, step) => swatch(`load-${step}`))} 100%</span>
      <span>{swatch("map-down")} Not ready</span>
      <span>{swatch("map-pressure")} Degraded</span>
      <span>{swatch("map-cordoned")} Cordoned</span>
    </span>
  );
}

export function NodeMap({ nodes, load }: { nodes: Nodes; load: Load }) {
  const [box, { width }] = useSize<HTMLDivElement>();
  const [index, setIndex] = useState(-1);
  const themeName = useStore(theme);
  const total = nodes.names.length;
  const { side, columns, height } = layout(total, width);
  const name = nodes.names[index];

  // biome-ignore lint/correctness/useExhaustiveDependencies: the colors depend on the theme
  useLayoutEffect(() => {
    const canvas = box.current?.querySelector("canvas");
    const context = canvas?.getContext("2d");
    if (!canvas || !context || !width) return;
    canvas.width = width * devicePixelRatio;
    canvas.height = height * devicePixelRatio;
    context.scale(devicePixelRatio, devicePixelRatio);
    const size = side - (side > 2 ? Math.ceil(side / 10) : 0);
    const colors: Record<string, string> = {};
    nodes.states.forEach((state, at) => {
      const fill = shade(state, nodes[load][at] ?? null);
      colors[fill] ??= color(fill);
      context.fillStyle = colors[fill];
      context.beginPath();
      context.roundRect((at % columns) * side, Math.floor(at / columns) * side, size, size, size > 8 ? size / 7 : 0);
      context.fill();
    });
    canvas.dataset.nodes = `${total}`;
  }, [nodes, load, width, themeName]);

  function point(event: MouseEvent): number {
    const column = Math.floor(event.offsetX / side);
    return column < columns ? Math.floor(event.offsetY / side) * columns + column : -1;
  }

  function open(node: string | undefined): void {
    if (node) location.hash = objectHref("nodes", "", node);
  }

  function onKeyDown(event: KeyboardEvent): void {
    if (event.key === "Enter") open(name);
    const moves: Record<string, number> = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns };
    const move = { ...moves, j: 1, k: -1 }[event.key];
    if (move === undefined || event.altKey) return;
    event.preventDefault();
    setIndex(Math.max(0, Math.min(total - 1, index + move)));
  }

  const place = { left: `${(index % columns) * side}px`, top: `${Math.floor(index / columns) * side}px` };
  const inner = `${side - Math.ceil(side / 10)}px`;
  return (
    <>
      <div class="map" ref={box}>
        <canvas
          aria-label="Map of the nodes"
          data-table
          tabIndex={0}
          style={{ height: `${width ? height : 0}px` }}
          onFocus={() => setIndex(name ? index : 0)}
          onBlur={() => setIndex(-1)}
          onKeyDown={onKeyDown}
          onMouseMove={(event) => setIndex(point(event))}
          onMouseLeave={() => setIndex(-1)}
          onClick={(event) => open(nodes.names[point(event)])}
        />
        {name && <span class="pointer" style={{ ...place, width: inner, height: inner }} />}
      </div>
      <footer>
        <output>{name && describe(nodes, index)}</output>
        <Legend />
      </footer>
    </>
  );
}
