import type { RebalanceStatus } from '@cordillera/api'
import { duration, hasCode, retry, unavailable } from '@cordillera/base'
import { messageOf, SystemClock, systemRandom } from '@cordillera/runtime'
import { type AddCommand, type CommandContext, ExitStatus } from '../command-context.js'
import { choiceArgument, parseFlag } from '../flag-values.js'
import { progressBar } from '../output/progress-lines.js'
import { REBALANCE_PATH, withTime, workText } from './rebalance-commands.js'

const CHECKS = {
  alive: { method: 'GET', path: '/livez', pauseMs: 200 },
  ready: { method: 'GET', path: '/readyz?ranges=all', pauseMs: 200 },
  // Each attempt involves every node, and leaves a line in the audit log.
  stoppable: { method: 'POST', path: '/v1/admin/stop-permit', pauseMs: 750 },
  balanced: { method: 'GET', path: REBALANCE_PATH, pauseMs: 750 },
}
/** Waiting does not help with these. */
const MISTAKES = ['BAD_REQUEST', 'CONFIG_INVALID', 'HANDSHAKE_REFUSED', 'UNAUTHENTICATED', 'PERMISSION_DENIED'] as const
/** Even the last check gets this long, so that `--timeout 0` checks once. */
const CHECK_MS_MIN = 1_000
/** A check that hangs must not use up a long `--timeout`, because the next one may succeed. */
const CHECK_MS_MAX = 10_000

export function addWaitCommand(add: AddCommand): void {
  add('wait', 'wait until a node is alive, ready or stoppable, or the cluster is balanced', waitForState)
    .addArgument(choiceArgument('<STATE>', 'the state to wait for', Object.keys(CHECKS)))
    .option('--timeout <duration>', 'give up after this long; 0 checks once (60s; no limit for balanced)')
}

/** Polls a health check until it passes. After the timeout, fails with the node's last reason. */
async function waitForState(context: CommandContext): Promise<void> {
  const { client, io, print, args, flags } = context
  const state = args[0] as keyof typeof CHECKS
  const { method, path, pauseMs } = CHECKS[state]
  const clock = new SystemClock()
  // A rebalance can take hours.
  const timeout = flags.timeout ?? (state === 'balanced' ? undefined : '60s')
  const deadlineMs = clock.now() + (parseFlag('--timeout', timeout, duration({ bareUnit: 's' })) ?? Infinity)
  const bar = progressBar(context)
  let reason: string | undefined
  function expectBalanced(status: RebalanceStatus): void {
    if (status.balanced) return
    const notes = status.blockers.map(({ detail }) => detail)
    const work = workText(status)
    const text = work === undefined ? 'nothing to move yet' : withTime(`${work} left`, status)
    bar.note(...notes)
    // Without work, the bar would be full although the wait goes on. The notes say why it does.
    if (work !== undefined) bar.update(text, 100 - status.percentDone, status.percentDone)
    reason = `the cluster is not balanced: ${[text, ...notes].join('; ')}`
    throw unavailable(reason)
  }
  // The advice that goes with UNAVAILABLE, to ask another node, would be wrong here.
  function giveUp(): ExitStatus {
    bar.clear()
    io.err(`cordillera: ${timeout === '0' ? '' : `gave up after ${timeout}: `}${reason}\n`)
    return new ExitStatus(1)
  }
  const failure = state === 'balanced' ? 'cannot tell whether the cluster is balanced' : `the node is not ${state}`
  // Two nodes that ask for the permit together may both be refused, until jitter separates them.
  await retry({ clock, random: systemRandom() }, { pauseMs, deadlineMs, giveUp }, async () => {
    const leftMs = Math.ceil(deadlineMs - clock.now())
    const signal = AbortSignal.timeout(Math.min(CHECK_MS_MAX, Math.max(CHECK_MS_MIN, leftMs)))
    const { body } = await client.request(path, { method, signal }).catch((error) => {
      if (MISTAKES.some((code) => hasCode(error, code))) throw error
      // An earlier answer says more than a check that was cut short.
      if (reason === undefined || !signal.aborted) reason = `${failure}: ${messageOf(error)}`
      // Without a timeout, the user would never learn that the node does not answer.
      if (timeout === undefined) bar.note(reason)
      throw unavailable(reason)
    })
    if (state === 'balanced') expectBalanced(JSON.parse(Buffer.from(body).toString()))
  }).finally(bar.clear)
  print({ state }, `${state}\n`)
}
