import { FIRST_NODES } from './cases.mjs'
import { figuresOf } from './figures.mjs'
import { formatBytes, formatRate } from './report.mjs'

/** Two panels stand side by side, so that the chart fits on the README's first screen. */
const PANEL_WIDTH = 440
const WIDTH = 2 * PANEL_WIDTH
const PANEL_HEIGHT = 204
const FOOTER_HEIGHT = 26
/** The edges of the plot within a panel. The labels of the lines stand to its right. */
const PLOT = { left: 44, right: 330, top: 46, bottom: 176 }
const LABEL_HEIGHT = 16
const COLOURS = { cordillera: '#0b62c4', etcd: '#b35900', limit: '#57606a', grid: '#e3e6ea', text: '#1f2328' }

export const CHART_TITLE = 'Requests a second while a cluster grows, beside etcd and the limit of the links'

/** Draws one or two records as SVG. Its own background keeps it readable on a dark page. */
export function drawChart(records) {
  const height = PANEL_HEIGHT + FOOTER_HEIGHT
  const footer = `All nodes ran on one machine, and their links of ${records[0].plan.linksMbit[0]} Mbit/s were the limit. etcd ran once for each size.`
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}" role="img" font-family="Helvetica, Arial, sans-serif" font-size="13">`,
    `<title>${CHART_TITLE}</title>`,
    `<rect width="${WIDTH}" height="${height}" fill="#fff"/>`,
    ...records.flatMap((record, i) => [
      `<g transform="translate(${i * PANEL_WIDTH} 0)">`,
      ...drawPanel(record),
      '</g>',
    ]),
    text(PLOT.left, height - 10, footer, { fill: COLOURS.limit }),
    '</svg>\n',
  ].join('\n')
}

function drawPanel(record) {
  const { plan, steps } = record
  const { before, after, etcdBefore, etcdAfter } = figuresOf(record)
  const [joinSeconds, endSeconds] = [plan.beforeSeconds, plan.beforeSeconds + plan.afterSeconds]
  const highest = Math.max(after.limit, etcdAfter.perSec, ...steps.map((step) => step.perSec))
  const rates = ticksFor(highest)
  const x = (seconds) => PLOT.left + ((PLOT.right - PLOT.left) * seconds) / endSeconds
  const y = (perSec) => PLOT.bottom - ((PLOT.bottom - PLOT.top) * perSec) / rates.at(-1)
  const line = (points, style) => {
    const places = points.map(([seconds, perSec]) => `${x(seconds).toFixed(1)},${y(perSec).toFixed(1)}`)
    return `<polyline points="${places.join(' ')}" fill="none"${attributes(style)}/>`
  }
  const level = (from, to, perSec) => [from, to].map((seconds) => [seconds, perSec])
  const levels = (first, second) => [level(0, joinSeconds, first), level(joinSeconds, endSeconds, second)]
  const labels = spreadLabels([
    { y: y(after.limit), words: `limit: ${formatRate(after.limit)}`, fill: COLOURS.limit },
    { y: y(after.perSec), words: `Cordillera: ${formatRate(after.perSec)}`, fill: COLOURS.cordillera },
    { y: y(etcdAfter.perSec), words: `etcd: ${formatRate(etcdAfter.perSec)}`, fill: COLOURS.etcd },
  ])
  const title = `${plan.operation === 'put' ? 'Puts' : 'Gets'} of ${formatBytes(plan.valueBytes)} a second, from ${FIRST_NODES} to ${plan.nodes} nodes`
  return [
    text(PLOT.left, 22, title, { 'font-size': 15, 'font-weight': 'bold' }),
    ...rates.flatMap((perSec) => [
      line(level(0, endSeconds, perSec), { stroke: COLOURS.grid }),
      text(PLOT.left - 8, y(perSec) + 4, formatRate(perSec), { 'text-anchor': 'end' }),
    ]),
    ...ticksFor(endSeconds)
      .filter((seconds) => seconds <= endSeconds)
      .map((seconds) => text(x(seconds), PLOT.bottom + 18, `${seconds} s`, { 'text-anchor': 'middle' })),
    line(
      [0, rates.at(-1)].map((perSec) => [joinSeconds, perSec]),
      { stroke: COLOURS.limit, 'stroke-dasharray': '1 3' },
    ),
    text(x(joinSeconds), PLOT.top - 5, `${plan.nodes - FIRST_NODES} nodes join`, {
      'text-anchor': 'middle',
      fill: COLOURS.limit,
    }),
    line(levels(before.limit, after.limit).flat(), {
      stroke: COLOURS.limit,
      'stroke-width': 1.5,
      'stroke-dasharray': '6 4',
    }),
    ...levels(etcdBefore.perSec, etcdAfter.perSec).map((points) =>
      line(points, { stroke: COLOURS.etcd, 'stroke-width': 2 }),
    ),
    line(
      steps.map((step) => [step.atSeconds - plan.stepSeconds / 2, step.perSec]),
      { stroke: COLOURS.cordillera, 'stroke-width': 2.5, 'stroke-linejoin': 'round' },
    ),
    ...labels.map((label) => text(PLOT.right + 8, label.y + 4, label.words, { fill: label.fill })),
  ]
}

/** At most seven round, whole numbers from 0, of which the last is at least `highest`. */
export function ticksFor(highest) {
  const magnitude = 10 ** Math.max(0, Math.floor(Math.log10(highest / 6)))
  const gap = [1, 2, 5, 10].map((factor) => factor * magnitude).find((each) => 6 * each >= highest)
  return Array.from({ length: Math.ceil(highest / gap) + 1 }, (_, i) => i * gap)
}

/** Moves labels down until none covers another. */
export function spreadLabels(labels) {
  let lastY = Number.NEGATIVE_INFINITY
  return labels
    .toSorted((a, b) => a.y - b.y)
    .map((label) => {
      lastY = Math.max(label.y, lastY + LABEL_HEIGHT)
      return { ...label, y: lastY }
    })
}

function text(x, y, words, style = {}) {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}"${attributes({ fill: COLOURS.text, ...style })}>${words}</text>`
}

function attributes(style) {
  return Object.entries(style)
    .map(([name, value]) => ` ${name}="${value}"`)
    .join('')
}
