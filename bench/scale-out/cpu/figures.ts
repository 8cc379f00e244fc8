import { hasStoppedRising } from '../../support/rounds.ts'
import { mean } from '../../support/summary.ts'
import { FIRST_NODES } from '../cases.ts'

export interface Turn {
  /** Successful requests, per slowed second. */
  perSec: number
  /** The fraction of the time that the client's event loop worked. */
  clientBusy: number
  /** The fraction of its quota that each loaded node used. */
  quotasUsed: number[]
}

export interface Round {
  /** The grown cluster, with the whole load. */
  grown: Turn
  /** As many nodes in independent clusters of three, which divide the load. */
  control: Turn
  /** One of those clusters, with the whole load. */
  three: Turn
  /** One of them with only its part, which shows whether they disturb each other. */
  alone: Turn
}

/** Only the last rounds count. They are added up, because flushes fall into only some. */
const COUNTED_ROUNDS = 4
const CONTROL_SCALING_MIN = 0.8
const CLIENT_BUSY_MAX = 0.8
const FULL_QUOTA = 0.8

export const CPU_VERDICTS = {
  cpu: 'CPU time was the limit',
  clients: 'NO VERDICT: the clients had no time to spare',
  control: 'NO VERDICT: the control did not scale',
  idle: 'NO VERDICT: three nodes had time to spare',
  moving: 'NO VERDICT: placement had not come to rest',
  cold: 'NO VERDICT: the rates were still rising',
}

const rateOf = (rounds: Round[], turn: keyof Round) => mean(rounds.map((round) => round[turn].perSec))

export function isWarm(rounds: Round[]) {
  const ratesOf = (turn: keyof Round) => rounds.map((round) => round[turn].perSec)
  return (['grown', 'control'] as const).every((turn) => hasStoppedRising(ratesOf(turn), COUNTED_ROUNDS / 2))
}

/** Returns only ratios. The rates flatter us, because network, disk and clients are not slowed. */
export function cpuFiguresOf({
  plan,
  rounds,
  hasRested,
}: {
  plan: { nodes: number }
  rounds: Round[]
  hasRested: boolean
}) {
  const counted = rounds.slice(-COUNTED_ROUNDS)
  const ratio = (turn: keyof Round, base: keyof Round) => rateOf(counted, turn) / rateOf(counted, base)
  const busyIn = (turn: keyof Round) => mean(counted.map((round) => round[turn].clientBusy))
  const figures = {
    gain: ratio('grown', 'three'),
    controlGain: ratio('control', 'three'),
    ofControl: ratio('grown', 'control'),
    controlScaling: ratio('control', 'alone') / (plan.nodes / FIRST_NODES),
    clientBusy: Math.max(busyIn('grown'), busyIn('control')),
    fullestQuota: mean(counted.map(({ three }) => Math.max(...three.quotasUsed))),
  }
  return { ...figures, verdict: hasRested ? verdictOf(figures, rounds) : CPU_VERDICTS.moving }
}

function verdictOf(
  { clientBusy, controlScaling, fullestQuota }: Record<'clientBusy' | 'controlScaling' | 'fullestQuota', number>,
  rounds: Round[],
) {
  if (clientBusy > CLIENT_BUSY_MAX) return CPU_VERDICTS.clients
  if (controlScaling < CONTROL_SCALING_MIN) return CPU_VERDICTS.control
  if (fullestQuota < FULL_QUOTA) return CPU_VERDICTS.idle
  return isWarm(rounds) ? CPU_VERDICTS.cpu : CPU_VERDICTS.cold
}
