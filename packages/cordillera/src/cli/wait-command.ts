import { setTimeout as pause } from 'node:timers/promises'
import { CordilleraError, hasCode } from '@cordillera/base'
import { messageOf, parseDurationMs } from '@cordillera/runtime'
import { Argument, type Command } from 'commander'
import type { CommandContext } from './command-context.js'

const CHECKS = { alive: '/livez', ready: '/readyz?ranges=all', stoppable: '/stopz' }
/** Waiting does not help with these. */
const MISTAKES = ['BAD_REQUEST', 'CONFIG_INVALID', 'HANDSHAKE_REFUSED'] as const
const PAUSE_MS = 250
/** Even the last check gets this long, so that `--timeout 0` checks once. */
const CHECK_MS_MIN = 1_000
const CHECK_MS_MAX = 10_000

export function addWaitCommand(program: Command): Command {
  return program
    .command('wait')
    .description('wait until a node is alive, ready or safe to stop')
    .addArgument(new Argument('<STATE>', 'the state to wait for').choices(Object.keys(CHECKS)))
    .option('--timeout <duration>', 'give up after this long; 0 checks once', '60s')
}

/** Polls a health check until it passes. After the timeout, fails with the node's last reason. */
export async function waitForState({ client, io, output, args, flags }: CommandContext): Promise<void> {
  const state = args[0] as keyof typeof CHECKS
  const deadlineMs = performance.now() + parseDurationMs('--timeout', String(flags.timeout))
  const leftMs = (): number => Math.ceil(deadlineMs - performance.now())
  let reason: string | undefined
  for (;;) {
    const signal = AbortSignal.timeout(Math.min(CHECK_MS_MAX, Math.max(CHECK_MS_MIN, leftMs())))
    try {
      await client.request(CHECKS[state], { signal })
      io.out(`${output === 'json' ? JSON.stringify({ state }) : state}\n`)
      return
    } catch (error) {
      if (MISTAKES.some((code) => hasCode(error, code))) throw error
      // An earlier answer says more than a check that was cut short.
      if (reason === undefined || !signal.aborted) reason = messageOf(error)
    }
    if (leftMs() <= 0) throw new CordilleraError('UNAVAILABLE', { detail: `the node is not ${state}: ${reason}` })
    await pause(Math.max(0, Math.min(PAUSE_MS, leftMs())))
  }
}
