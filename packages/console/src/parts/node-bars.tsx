import type { RebalanceNode, RebalanceStatus } from '@cordillera/api'
import { Gauge } from 'lucide-react'
import type { Tone } from '../model/cluster.js'
import { plural } from '../model/format.js'
import {
  type BarFigure,
  barOf,
  bottleneckMark,
  changeOf,
  type Figure,
  groupByZone,
  isDiskTight,
  loadUnit,
  type Scales,
  scalesOf,
} from '../model/rebalance.js'
import { Badge, Scroll } from './basics.js'
import { IdLink } from './cluster-parts.js'

/** With more nodes, the rows are lower, so that a screen holds most of them. */
const ROOMY_NODES_MAX = 12
const COLUMNS = 6

const STATE_BADGES: Partial<Record<RebalanceNode['state'] | 'drained', { label: string; tone: Tone }>> = {
  new: { label: 'New', tone: 'good' },
  down: { label: 'Down', tone: 'critical' },
  draining: { label: 'Draining', tone: 'neutral' },
  drained: { label: 'Drained', tone: 'neutral' },
  decommissioning: { label: 'Leaving', tone: 'neutral' },
}

interface NodeBarsProps {
  readonly label: string
  /** The status, or a plan. */
  readonly forecast: Pick<RebalanceStatus, 'nodes' | 'loadResources'>
  readonly bottleneck?: RebalanceStatus['bottleneck']
  /** Shows only these nodes, in this order and without their zones. */
  readonly only?: readonly RebalanceNode[]
}

/** Each node's figures against their targets. The bars repeat the text, so screen readers skip them. */
export function NodeBars({ label, forecast, bottleneck = null, only }: NodeBarsProps) {
  const scales = scalesOf(forecast.nodes)
  const zones = only === undefined ? groupByZone(forecast.nodes) : [{ name: '', nodes: only }]
  const hasZones = zones.some(({ name }) => name !== '')
  const isDense = (only ?? forecast.nodes).length > ROOMY_NODES_MAX
  return (
    <Scroll label={label} className={isDense ? 'node-bars dense' : 'node-bars'}>
      <table>
        <thead>
          <tr>
            <th>{label}</th>
            <th>
              Data <small>before compression</small>
            </th>
            <th>
              Disk <small>% full</small>
            </th>
            <th>
              Load <small>{loadUnit(forecast)}</small>
            </th>
            <th className="number">Replicas</th>
            <th className="number">Leaders</th>
          </tr>
        </thead>
        {zones.map(({ name, nodes }) => (
          <tbody key={name}>
            {hasZones && (
              <tr className="zone">
                <th scope="rowgroup" colSpan={COLUMNS}>
                  {name || 'No zone'} <small>{plural(nodes.length, 'node')}</small>
                </th>
              </tr>
            )}
            {nodes.map((node) => (
              <NodeRow key={node.nodeId} node={node} scales={scales} bottleneck={bottleneck} />
            ))}
          </tbody>
        ))}
      </table>
    </Scroll>
  )
}

function NodeRow(props: { node: RebalanceNode; scales: Scales; bottleneck: RebalanceStatus['bottleneck'] }) {
  const { node, scales, bottleneck } = props
  const { nodeId, state, weight } = node
  const badge = STATE_BADGES[state === 'draining' && node.now.leaders === 0 ? 'drained' : state]
  const mark = bottleneckMark(bottleneck, nodeId)
  return (
    <tr>
      <th scope="row">
        <span className="node-name">
          {state === 'new' ? `Node ${nodeId}` : <IdLink kind="node" id={nodeId} label={`Node ${nodeId}`} />}
          {badge && <Badge {...badge} />}
          {weight !== 1 && <Badge tone="neutral" label={`Weight ${weight}`} />}
          {mark && (
            <span className="badge" data-tone={mark.tone}>
              <Gauge /> {mark.label}
            </span>
          )}
        </span>
      </th>
      <BarCell node={node} figure="bytes" scales={scales} />
      <BarCell node={node} figure="diskFill" scales={scales} isAlarming={isDiskTight(node)} />
      <BarCell node={node} figure="load" scales={scales} isAlarming={mark?.tone === 'warning'} />
      <td className="number">
        <Change node={node} figure="replicas" />
      </td>
      <td className="number">
        <Change node={node} figure="leaders" />
      </td>
    </tr>
  )
}

const percent = (fraction: number): string => `${100 * fraction}%`

function BarCell(props: { node: RebalanceNode; figure: BarFigure; scales: Scales; isAlarming?: boolean }) {
  const { node, figure, scales, isAlarming } = props
  const bar = barOf(node, figure, scales)
  const usualTone = node.state === 'down' ? 'neutral' : 'good'
  return (
    <td>
      <span className={`figure ${figure}`} data-tone={isAlarming ? 'warning' : usualTone}>
        <span className="bar" aria-hidden>
          {bar && (
            <>
              <i className="kept" style={{ width: percent(bar.kept) }} />
              <i className={bar.direction} style={{ width: percent(bar.changed) }} />
              <i className="target" style={{ left: percent(bar.target) }} />
            </>
          )}
        </span>
        <Change node={node} figure={figure} />
      </span>
    </td>
  )
}

function Change({ node, figure }: { node: RebalanceNode; figure: Figure }) {
  const { now, target } = changeOf(node, figure)
  return (
    <span className="change">
      {now}
      {target !== undefined && <strong> → {target}</strong>}
    </span>
  )
}

const LEGEND = { kept: 'Stays', leaving: 'Leaves', arriving: 'Arrives', target: 'Target' }

export function BarLegend() {
  return Object.entries(LEGEND).map(([part, label]) => (
    <span key={part} className="key bar-key" data-tone="good" aria-hidden>
      <i className={part} /> {label}
    </span>
  ))
}
