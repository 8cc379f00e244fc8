import { mean, sum } from '../support/summary.ts'
import { FIRST_NODES, type Plan } from './cases.ts'
import { limitPerSec } from './limit.ts'
import type { Sample } from './meter.ts'

export interface Step extends Sample {
  atSeconds: number
  /** The users' ranges. The lists have an entry for each host. */
  placement?: { ranges: number; moving: number; leaders: number[]; replicas: number[] } | undefined
}

/** Everything that a run of one case measured. */
export interface CaseRecord {
  commit: string
  plan: Plan
  steps: Step[]
  /** By the number of members. */
  etcd: Record<number, Step[]>
}

export type Phase = ReturnType<typeof average>

const WAITED_MAX = 0.5
const RAN_MAX = 0.8
const FULL_LINK = 0.8
const NEAR_LIMIT = 0.8

export const VERDICTS = {
  links: 'links were the limit',
  idle: 'no link was full',
  cores: 'NO VERDICT: the cores were too busy',
}

const lastThirds = (steps: Step[], thirds: number) => steps.slice(-Math.ceil((steps.length * thirds) / 3))

export const failuresIn = (steps: Step[]) => sum(steps.flatMap((step) => Object.values(step.failures)))

export function figuresOf({ plan, steps, etcd }: CaseRecord) {
  const first = steps.filter((step) => step.atSeconds <= plan.beforeSeconds)
  const grown = steps.slice(first.length)
  // Placement needs time to settle. etcd only has to fill its queues.
  const phaseOf = (some: Step[], nodes: number) => ({
    ...average(lastThirds(some, 1)),
    limit: limitPerSec(plan, nodes),
  })
  const etcdOf = (nodes: number) => etcd[nodes] && average(lastThirds(etcd[nodes], 2))
  const [before, after] = [phaseOf(first, FIRST_NODES), phaseOf(grown, plan.nodes)]
  const [etcdBefore, etcdAfter] = [etcdOf(FIRST_NODES), etcdOf(plan.nodes)]
  const nearLimit = grown.find((step) => step.perSec >= NEAR_LIMIT * after.limit)
  return {
    before,
    after,
    etcdBefore,
    etcdAfter,
    lowestPerSec: Math.min(...grown.map((step) => step.perSec)),
    secondsToNearLimit: nearLimit && nearLimit.atSeconds - plan.beforeSeconds,
    failed: failuresIn(steps),
    etcdFailed: failuresIn(Object.values(etcd).flat()),
    verdict: verdictOf([before, after, etcdBefore, etcdAfter].filter((phase) => phase !== undefined)),
  }
}

/**
 * Busy cores void even a good rate. A starved leader looks busy, so placement may have split its
 * range for a reason that separate machines would not give.
 */
export function verdictOf(phases: Phase[]) {
  if (phases.some(({ waited, ran }) => waited > WAITED_MAX || ran > RAN_MAX)) return VERDICTS.cores
  return phases.every(({ fullestLink }) => fullestLink >= FULL_LINK) ? VERDICTS.links : VERDICTS.idle
}

function average(steps: Step[]) {
  const meanOf = (figure: 'perSec' | 'cores' | 'ran' | 'waited') => mean(steps.map((step) => step[figure]))
  return {
    perSec: meanOf('perSec'),
    cores: meanOf('cores'),
    ran: meanOf('ran'),
    waited: meanOf('waited'),
    fullestLink: mean(steps.map(({ into, out }) => Math.max(...into, ...out))),
  }
}
