export const CHART_URL = new URL('../../packages/cordillera/docs/scale.svg', import.meta.url)

const PANELS = { put: 'Puts', read: '95 % gets', transaction: 'Transactions' }
const SERIES = [
  { system: 'cordillera', via: 'connect', label: 'connect()', color: '#0b62a4', dash: '' },
  { system: 'cordillera', via: 'http', label: 'HTTP', color: '#0b62a4', dash: '5 3' },
  { system: 'etcd', via: 'connect', label: 'etcd, gRPC', color: '#b3550b', dash: '' },
  { system: 'etcd', via: 'http', label: 'etcd, JSON', color: '#b3550b', dash: '5 3' },
]
const PANEL = { width: 300, left: 55, right: 270, top: 55, bottom: 225 }
const HEIGHT = 290

/** Returns an SVG with one panel per workload: operations per second against nodes. */
export function drawChart(rows) {
  const panels = Object.keys(PANELS).filter((workload) => rows.some((row) => row.workload === workload))
  const shown = SERIES.filter((series) => rows.some((row) => isOf(series, row)))
  const width = Math.max(2, panels.length) * PANEL.width
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${HEIGHT}" width="${width}" role="img" font-family="sans-serif" font-size="12">`,
    '<title>Operations per second by number of nodes</title>',
    `<rect width="${width}" height="${HEIGHT}" fill="#fff"/>`,
    ...panels.flatMap((workload, i) => [
      `<g transform="translate(${i * PANEL.width})">`,
      ...drawPanel(
        PANELS[workload],
        rows.filter((row) => row.workload === workload),
      ),
      '</g>',
    ]),
    ...shown.flatMap((series, i) => [
      line(series, `${20 + 130 * i},274 ${45 + 130 * i},274`),
      text(52 + 130 * i, 278, series.label, 'start'),
    ]),
    '</svg>\n',
  ].join('\n')
}

function drawPanel(title, rows) {
  const { left, right, top, bottom } = PANEL
  const sizes = [...new Set(rows.map(({ nodes }) => nodes))]
  const [fewest, most] = [Math.min(...sizes), Math.max(...sizes)]
  const step = roundStep(Math.max(...rows.map(({ perSec }) => perSec)) / 4)
  const x = (nodes) => Math.round(left + 20 + ((right - left - 40) * (nodes - fewest)) / (most - fewest || 1))
  const y = (perSec) => Math.round(bottom - ((bottom - top) * perSec) / (4 * step))
  return [
    text(left, 28, `${title}, per second`, 'start'),
    ...[0, 1, 2, 3, 4].flatMap((i) => [
      `<path d="M${left} ${y(i * step)}H${right}" stroke="#ddd"/>`,
      text(left - 6, y(i * step) + 4, (i * step).toLocaleString('en-US'), 'end'),
    ]),
    ...sizes.map((nodes) => text(x(nodes), bottom + 18, `${nodes} nodes`, 'middle')),
    ...SERIES.flatMap((series) => {
      const points = rows.filter((row) => isOf(series, row)).sort((a, b) => a.nodes - b.nodes)
      if (points.length === 0) return []
      return [
        line(series, points.map(({ nodes, perSec }) => `${x(nodes)},${y(perSec)}`).join(' ')),
        ...points.map(
          ({ nodes, perSec }) => `<circle cx="${x(nodes)}" cy="${y(perSec)}" r="3" fill="${series.color}"/>`,
        ),
      ]
    }),
  ]
}

function isOf({ system, via }, row) {
  return row.system === system && row.via === via
}

/** The smallest round number that is at least `least`. */
function roundStep(least) {
  const unit = 10 ** Math.floor(Math.log10(least))
  return unit * [1, 2, 3, 4, 5, 6, 8, 10].find((factor) => unit * factor >= least)
}

function line({ color, dash }, points) {
  return `<polyline points="${points}" fill="none" stroke="${color}" stroke-width="2"${dash && ` stroke-dasharray="${dash}"`}/>`
}

function text(x, y, content, anchor) {
  return `<text x="${x}" y="${y}" text-anchor="${anchor}" fill="#222">${content}</text>`
}
