import { html } from "./vendor/standalone.module.js";

const RING = "M12 3a9 9 0 1 0 0 18a9 9 0 0 0 0-18";
const PATHS = {
  overview: "M3 12h4l3-8l4 16l3-8h4",
  queues: "M4 6h16M4 12h16M4 18h9M17 15l3 3l-3 3",
  streams: "M3 7c3-3 6-3 9 0s6 3 9 0M3 12.5c3-3 6-3 9 0s6 3 9 0M3 18c3-3 6-3 9 0s6 3 9 0",
  keys: "M8 11a4.5 4.5 0 1 0 0 9a4.5 4.5 0 0 0 0-9M11.3 12.2L20 3.5M16.5 7l3 3",
  runs: `${RING}M10 8.5l5.5 3.5l-5.5 3.5z`,
  workers: "M7 7h10v10H7zM10 3v4M14 3v4M10 17v4M14 17v4M3 10h4M3 14h4M17 10h4M17 14h4",
  events: "M13 3L5 13.5h6L10 21l9-11h-6.5z",
  workflows: "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
  schedules: `${RING}M12 7v5l3.5 2`,
  clients: "M9 3v5M15 3v5M6 8h12v4a6 6 0 0 1-12 0zM12 18v3",
  access: "M5 11h14v10H5zM8 11V7.5a4 4 0 0 1 8 0V11M12 15v2",
  try: "M4 6l6 6l-6 6M13 18h7",
  docs: "M6 3h9l4 4v14H6zM9.5 12h6M9.5 16h6",
  good: `${RING}M8 12.5l3 3l5-6`,
  warning: "M12 4l9.5 16h-19zM12 10v4.5M12 17.2v.1",
  critical: `${RING}M12 7.5v5.5M12 16.3v.1`,
  theme: "M20 14.5A8.5 8.5 0 0 1 9.5 4a8.5 8.5 0 1 0 10.5 10.5",
  search: "M11 4a7 7 0 1 0 0 14a7 7 0 0 0 0-14M16 16l5 5",
};

export const Icon = ({ name }) =>
  html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
