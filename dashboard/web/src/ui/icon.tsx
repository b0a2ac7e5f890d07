import type { JSX } from "preact";

const CIRCLE = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";

/** Strokes on a grid of 24 by 24. */
const PATHS = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  workloads: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 16.5l9 5 9-5",
  traffic: "M2 9.5h5v5H2zM17 3h5v5h-5zM17 16h5v5h-5zM7 12c6 0 4-6.5 10-6.5M7 12c6 0 4 6.5 10 6.5",
  fleet: "M12 21c-4-4-7-7.5-7-11a7 7 0 0 1 14 0c0 3.5-3 7-7 11zM10 10a2 2 0 1 0 4 0a2 2 0 1 0-4 0",
  logs: "M4 5h16M4 10h11M4 15h16M4 20h8",
  events: "M2 12h4l3-8 6 16 3-8h4",
  pod: "M12 2.5l8.5 4.5v10L12 21.5 3.5 17V7zM3.5 7l8.5 5 8.5-5M12 12v9.5",
  node: "M3 4h18v7H3zM3 13h18v7H3zM7 7.5h.01M7 16.5h.01",
  service: "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
  globe: `${CIRCLE}M3 12h18M12 3c-5 5-5 13 0 18M12 3c5 5 5 13 0 18`,
  file: "M5 3h9l5 5v13H5zM14 3v5h5M9 13h6M9 17h4",
  lock: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4",
  shield: "M12 3l8 3v6c0 4.5-3.5 7.5-8 9-4.5-1.5-8-4.5-8-9V6z",
  disk: "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0",
  grid: "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z",
  search: "M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0M16 16l5 5",
  upload: "M12 15V4M7 9l5-5 5 5M4 15v5h16v-5",
  download: "M12 4v11M7 10l5 5 5-5M4 15v5h16v-5",
  plus: "M12 5v14M5 12h14",

  close: "M6 6l12 12M18 6L6 18",
  menu: "M4 6h16M4 12h16M4 18h16",
  chevron: "M9 6l6 6-6 6",
  follow: "M6 6l6 6 6-6M6 13l6 6 6-6",
  check: `${CIRCLE}M8 12.5l3 3 5-6`,
  error: `${CIRCLE}M12 7.5V13M12 16.5h.01`,
  note: `${CIRCLE}M12 11v5.5M12 7.5h.01`,
  warning: "M12 3.5L22 20H2zM12 10v4.5M12 17.3h.01",
  theme: `${CIRCLE}M12 3v18M14.5 4v16M17 5.5v13`,
  keyboard: "M2 6h20v12H2zM6 10h.01M10 10h.01M14 10h.01M18 10h.01M8 14h8",
  terminal: "M5 7l5 5-5 5M12 18h7",
  scale: "M8 8l4-4 4 4M8 16l4 4 4-4M5 12h14",
  restart: "M20 12a8 8 0 1 1-2.5-5.8L20 9M20 4v5h-5",
  undo: "M8 5L3 10l5 5M3 10h12a5 5 0 0 1 0 10h-4",
  pause: "M8 5v14M16 5v14",
  play: "M7 4l13 8-13 8z",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 14h10l1-14",
  eye: "M2 12c5-9 15-9 20 0-5 9-15 9-20 0M9 12a3 3 0 1 0 6 0a3 3 0 1 0-6 0",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
