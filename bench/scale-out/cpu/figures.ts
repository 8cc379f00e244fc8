import { hasStoppedRising } from '../../support/rounds.js'
import { FIRST_NODES } from '../cases.js'

/**
 * @typedef {object} Turn
 * @property {number} perSec successful requests, per slowed second
 * @property {number} clientBusy the fraction of the time that the busiest client's event loop worked
 * @property {number[]} quotasUsed the fraction of its quota that each loaded node used
 *
 * @typedef {object} Round
 * @property {Turn} grown the grown cluster, with the whole load
 * @property {Turn} control as many nodes in independent clusters of three, which divide the load
 * @property {Turn} three one of those clusters, with the whole load
 * @property {Turn} alone one of them with only its part, which shows whether they disturb each other
 */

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

const mean = (values) => values.reduce((a, b) => a + b) / values.length
const rateOf = (rounds, turn) => mean(rounds.map((round) => round[turn].perSec))

/** @param {Round[]} rounds */
export function isWarm(rounds) {
  const ratesOf = (turn) => rounds.map((round) => round[turn].perSec)
  return ['grown', 'control'].every((turn) => hasStoppedRising(ratesOf(turn), COUNTED_ROUNDS / 2))
}

/** Returns only ratios. The rates flatter us, because network, disk and clients are not slowed. */
export function cpuFiguresOf({ plan, rounds, hasRested }) {
  const counted = rounds.slice(-COUNTED_ROUNDS)
  const ratio = (turn, base) => rateOf(counted, turn) / rateOf(counted, base)
  const busyIn = (turn) => mean(counted.map((round) => round[turn].clientBusy))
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

function verdictOf({ clientBusy, controlScaling, fullestQuota }, rounds) {
  if (clientBusy > CLIENT_BUSY_MAX) return CPU_VERDICTS.clients
  if (controlScaling < CONTROL_SCALING_MIN) return CPU_VERDICTS.control
  if (fullestQuota < FULL_QUOTA) return CPU_VERDICTS.idle
  return isWarm(rounds) ? CPU_VERDICTS.cpu : CPU_VERDICTS.cold
}
