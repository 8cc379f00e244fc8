import * as Plot from '@observablehq/plot'
import { parseHTML } from 'linkedom'
import { FIRST_NODES } from './cases.js'
import { type CaseRecord, figuresOf, type Step } from './figures.js'
import { singleLeaderPerSec } from './limit.js'
import { formatRate } from './report.js'

/** The chart has no background, so its colours must be readable on both white and black. */
const COLOURS = { text: '#737c87', cordillera: '#2f7de1', etcd: '#c7620f' }

/**
 * Draws the rate of a record over time, and returns the SVG. etcd runs as a separate cluster of
 * each size, so it appears as two levels and not as a curve.
 */
export function chartOf(record: CaseRecord) {
  const { plan, steps } = record
  const { before, after, etcdBefore, etcdAfter } = figuresOf(record)
  const joinSeconds = plan.beforeSeconds
  const phases = [
    { from: 0, to: joinSeconds, nodes: FIRST_NODES, cordillera: before, etcd: etcdBefore },
    { from: joinSeconds, to: joinSeconds + plan.afterSeconds, nodes: plan.nodes, cordillera: after, etcd: etcdAfter },
  ]
  type Span = (typeof phases)[number]
  const etcdPhases = phases.filter(({ etcd }) => etcd !== undefined)
  const top = 1.15 * Math.max(...steps.map(({ perSec }) => perSec))
  const isPastOneLeader = ({ atSeconds, perSec, placement }: Step) =>
    atSeconds <= joinSeconds && (placement?.ranges ?? 1) > 1 && perSec > singleLeaderPerSec(plan)
  const passing = steps.filter(isPastOneLeader).slice(0, 1)
  const labels = (some: Span[], system: 'cordillera' | 'etcd', name: string, dy: number) =>
    Plot.text(some, {
      x: 'to',
      y: (phase: Span) => phase[system]!.perSec,
      text: (phase: Span) => `${name}, ${phase.nodes} nodes: ${formatRate(phase[system]!.perSec)}`,
      fill: COLOURS[system],
      fontWeight: 600,
      textAnchor: 'end',
      dx: -8,
      dy,
    })
  const svg = Plot.plot({
    document: parseHTML('<html></html>').document,
    ariaLabel: `The rate of ${plan.operation}s while ${FIRST_NODES} nodes grow to ${plan.nodes}`,
    width: 760,
    height: 360,
    marginTop: 32,
    marginBottom: 44,
    style: { color: COLOURS.text, fontSize: '14px' },
    x: { label: 'seconds', labelArrow: false, ticks: 6 },
    y: {
      label: `${plan.operation}s of ${plan.valueBytes / 1024} KiB per second, on links of ${plan.linksMbit[0]} Mbit/s`,
      labelArrow: false,
      ticks: 5,
    },
    marks: [
      Plot.gridY({ ticks: 5, strokeOpacity: 0.2 }),
      Plot.ruleY([0]),
      Plot.ruleX([joinSeconds]),
      Plot.text([[joinSeconds, top]], {
        text: [`${plan.nodes - FIRST_NODES} nodes join`],
        textAnchor: 'start',
        dx: 8,
        dy: 6,
      }),
      Plot.ruleY(etcdPhases, {
        x1: 'from',
        x2: 'to',
        y: ({ etcd }: Span) => etcd!.perSec,
        stroke: COLOURS.etcd,
        strokeWidth: 2,
        strokeDasharray: '6 4',
      }),
      Plot.line(steps, { x: 'atSeconds', y: 'perSec', stroke: COLOURS.cordillera, strokeWidth: 2.5 }),
      Plot.dot(passing, { x: 'atSeconds', y: 'perSec', r: 5, fill: COLOURS.cordillera }),
      Plot.text(passing, {
        x: 'atSeconds',
        y: 'perSec',
        text: () => `A split takes ${FIRST_NODES} nodes\npast a single leader`,
        textAnchor: 'end',
        lineAnchor: 'bottom',
        lineHeight: 1.15,
        dx: -6,
        dy: -9,
      }),
      labels(phases, 'cordillera', 'Cordillera', -22),
      labels(etcdPhases, 'etcd', 'etcd', 16),
    ],
  })
  // Plot makes an element for a web page. A file needs a namespace, but no rules for its layout.
  svg.querySelector('style')!.remove()
  svg.setAttribute('xmlns', 'http://www.w3.org/2000/svg')
  svg.setAttribute('role', 'img')
  return `${svg.outerHTML}\n`
}
