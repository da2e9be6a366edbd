import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { useStore } from "../store";
import { color, theme } from "../theme";
import { useSize } from "./size";

const SECONDS_MIN = 120;
const BINARY_STEPS = Array.from({ length: 60 }, (_, power) => 2 ** power);

interface Props {
  times: number[];
  values: number[];
  format: (value: number) => string;
  /** Ticks at powers of two. */
  binary?: boolean;
}

function clock(seconds: number): string {
  return new Date(seconds * 1000).toTimeString().slice(0, 8);
}

function options(width: number, height: number, format: Props["format"], binary?: boolean): uPlot.Options {
  const axis = { stroke: color("muted"), font: "11px system-ui, sans-serif", ticks: { show: false } };
  const line = color("accent");
  return {
    width,
    height,
    padding: [8, 26, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: {
      // The range that uPlot proposes for a single sample is days long.
      x: {
        range: ({ data: [times] }) => {
          const last = times[times.length - 1] ?? 0;
          return [Math.min(times[0] ?? 0, last - SECONDS_MIN), last];
        },
      },
      y: { range: (_, __, max) => [0, max * 1.25 || 1] },
    },
    axes: [
      { ...axis, size: 28, gap: 9, space: 70, grid: { show: false }, values: (_, ticks) => ticks.map(clock) },
      {
        ...axis,
        size: 62,
        space: 26,
        grid: { stroke: color("line"), width: 1 },
        values: (_, ticks) => ticks.map(format),
        ...(binary && { incrs: BINARY_STEPS }),
      },
    ],
    series: [{}, { stroke: line, fill: `${line}26`, width: 2, points: { show: (plot) => plot.data[0].length < 2 } }],
  };
}

export function Plot({ times, values, format, binary }: Props) {
  const [box, { width, height }] = useSize<HTMLDivElement>();
  const plot = useRef<uPlot | null>(null);
  const themeName = useStore(theme);
  // biome-ignore lint/correctness/useExhaustiveDependencies: the colors depend on the theme, and new data needs no new plot
  useEffect(() => {
    if (!box.current || !width) return;
    const created = new uPlot(options(width, height, format, binary), [times, values], box.current);
    plot.current = created;
    return () => {
      plot.current = null;
      created.destroy();
    };
  }, [width, height, themeName]);
  useEffect(() => plot.current?.setData([times, values]), [times, values]);
  return <div class="plot" ref={box} />;
}
