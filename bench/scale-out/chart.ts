import * as Plot from '@observablehq/plot'
import { parseHTML } from 'linkedom'
import { FIRST_NODES } from './cases.ts'
import { type CaseRecord, figuresOf, type Phase, type Step } from './figures.ts'
import { singleLeaderPerSec } from './limit.ts'

/** The chart has no background, so its colours must be readable on both white and black. */
const COLOURS = { text: '#737c87', cordillera: '#2f7de1', etcd: '#c7620f' }

/**
 * Draws the rate of a record over time, and returns the SVG. The unit is the most that one leader
 * can do, because absolute rates would only show how slow the lab's links are. etcd keeps its three
 * members throughout, since more would store more copies than we do.
 */
export function chartOf(record: CaseRecord) {
  const { plan, steps } = record
  const { before, after, etcdBefore } = figuresOf(record)
  const inLeaders = ({ perSec }: { perSec: number }) => perSec / singleLeaderPerSec(plan)
  const [joinSeconds, endSeconds] = [plan.beforeSeconds, plan.beforeSeconds + plan.afterSeconds]
  const top = 1.15 * Math.max(...steps.map(inLeaders))
  const isPastOneLeader = (step: Step) =>
    step.atSeconds <= joinSeconds && (step.placement?.ranges ?? 1) > 1 && inLeaders(step) > 1
  const passing = steps.filter(isPastOneLeader).slice(0, 1)
  const label = (x: number, phase: Phase, name: string, fill: string, dy: number) =>
    Plot.text([[x, inLeaders(phase)]], {
      text: [`${name}: ${inLeaders(phase).toFixed(1)}×`],
      fill,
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
    x: { label: 'seconds', labelArrow: false, ticks: 6, domain: [0, endSeconds] },
    y: {
      label: `${plan.operation}s per second, as multiples of what one leader can do`,
      labelArrow: false,
      tickFormat: (multiple: number) => `${multiple}×`,
      ticks: Array.from({ length: Math.ceil(top) }, (_, i) => i),
    },
    marks: [
      Plot.gridY({ interval: 1, strokeOpacity: 0.2 }),
      Plot.ruleY([0]),
      Plot.ruleX([joinSeconds]),
      Plot.text([[joinSeconds, top]], {
        text: [`${plan.nodes - FIRST_NODES} nodes join`],
        textAnchor: 'start',
        dx: 8,
        dy: 6,
      }),
      etcdBefore && [
        Plot.ruleY([inLeaders(etcdBefore)], { stroke: COLOURS.etcd, strokeWidth: 2, strokeDasharray: '6 4' }),
        label(endSeconds, etcdBefore, `etcd, ${FIRST_NODES} nodes`, COLOURS.etcd, 16),
      ],
      Plot.line(steps, { x: 'atSeconds', y: inLeaders, stroke: COLOURS.cordillera, strokeWidth: 2.5 }),
      Plot.dot(passing, { x: 'atSeconds', y: inLeaders, r: 5, fill: COLOURS.cordillera }),
      Plot.text(passing, {
        x: 'atSeconds',
        y: inLeaders,
        text: () => `A split takes ${FIRST_NODES} nodes\npast a single leader`,
        textAnchor: 'end',
        lineAnchor: 'bottom',
        lineHeight: 1.15,
        dx: -6,
        dy: -9,
      }),
      label(joinSeconds, before, `Cordillera, ${FIRST_NODES} nodes`, COLOURS.cordillera, -22),
      label(endSeconds, after, `Cordillera, ${plan.nodes} nodes`, COLOURS.cordillera, -22),
    ],
  })
  // Plot makes an element for a web page. A file needs a namespace, but no rules for its layout.
  svg.querySelector('style')!.remove()
  svg.setAttribute('xmlns', 'http://www.w3.org/2000/svg')
  svg.setAttribute('role', 'img')
  return `${svg.outerHTML}\n`
}
