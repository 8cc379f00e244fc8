import type { RebalanceStatus } from '@cordillera/api'
import { CordilleraError, hasCode, retry, roughDuration } from '@cordillera/base'
import { messageOf, parseDurationMs, SystemClock, systemRandom } from '@cordillera/runtime'
import { Argument } from 'commander'
import type { AddCommand, CommandContext } from './command-context.js'
import { progressBar } from './progress-lines.js'
import { REBALANCE_PATH, workText } from './rebalance-commands.js'

const CHECKS = {
  alive: { method: 'GET', path: '/livez', pauseMs: 200 },
  ready: { method: 'GET', path: '/readyz?ranges=all', pauseMs: 200 },
  // Each attempt involves every node, and leaves a line in the audit log.
  stoppable: { method: 'POST', path: '/v1/admin/stop-permit', pauseMs: 750 },
  balanced: { method: 'GET', path: REBALANCE_PATH, pauseMs: 750 },
}
/** Waiting does not help with these. */
const MISTAKES = ['BAD_REQUEST', 'CONFIG_INVALID', 'HANDSHAKE_REFUSED', 'UNAUTHENTICATED', 'PERMISSION_DENIED'] as const
const isMistake = (error: unknown): boolean => MISTAKES.some((code) => hasCode(error, code))
/** Even the last check gets this long, so that `--timeout 0` checks once. */
const CHECK_MS_MIN = 1_000
const CHECK_MS_MAX = 10_000

export function addWaitCommand(add: AddCommand): void {
  add('wait', 'wait until a node is alive, ready or stoppable, or the cluster is balanced', waitForState)
    .addArgument(new Argument('<STATE>', 'the state to wait for').choices(Object.keys(CHECKS)))
    .option('--timeout <duration>', 'give up after this long; 0 checks once (60s; no limit for balanced)')
}

/** Polls a health check until it passes. After the timeout, fails with the node's last reason. */
async function waitForState(context: CommandContext): Promise<void> {
  const { client, print, args, flags } = context
  const state = args[0] as keyof typeof CHECKS
  const { method, path, pauseMs } = CHECKS[state]
  const clock = new SystemClock()
  // A rebalance can take hours.
  const timeout = flags.timeout ?? (state === 'balanced' ? undefined : '60s')
  const deadlineMs = timeout === undefined ? Infinity : clock.now() + parseDurationMs('--timeout', String(timeout))
  const bar = progressBar(context)
  async function check(signal: AbortSignal): Promise<unknown> {
    if (state !== 'balanced') return client.request(path, { method, signal })
    const status = await client.json<RebalanceStatus>(path, { signal }).catch((error) => {
      // Without a timeout, the user would never learn that the node does not answer.
      if (!isMistake(error)) bar.note(messageOf(error))
      throw error
    })
    if (status.balanced) return
    const notes = status.blockers.map(({ detail }) => detail)
    const text = `${workText(status)} left${notes.length > 0 ? '' : `, about ${roughDuration(status.durationMs)}`}`
    bar.note(...notes)
    bar.update({ left: status.moves + status.transfers, done: status.movesDone, text })
    throw new CordilleraError('UNAVAILABLE', { detail: [text, ...notes].join('; ') })
  }
  let reason: string | undefined
  // Two nodes that ask for the permit together may both be refused, until jitter separates them.
  await retry({ clock, random: systemRandom() }, { pauseMs, deadlineMs }, async () => {
    const leftMs = Math.ceil(deadlineMs - clock.now())
    const signal = AbortSignal.timeout(Math.min(CHECK_MS_MAX, Math.max(CHECK_MS_MIN, leftMs)))
    await check(signal).catch((error) => {
      if (isMistake(error)) throw error
      // An earlier answer says more than a check that was cut short.
      if (reason === undefined || !signal.aborted) reason = messageOf(error)
      const subject = state === 'balanced' ? 'cluster' : 'node'
      throw new CordilleraError('UNAVAILABLE', { detail: `the ${subject} is not ${state}: ${reason}` })
    })
  }).finally(bar.clear)
  print({ state }, `${state}\n`)
}
