import { setTimeout as pause } from 'node:timers/promises'
import { CordilleraError, hasCode } from '@cordillera/base'
import { messageOf, parseDurationMs } from '@cordillera/runtime'
import { Argument, type Command } from 'commander'
import type { CommandContext } from './command-context.js'

const CHECKS = {
  alive: { method: 'GET', path: '/livez', pauseMs: 250 },
  ready: { method: 'GET', path: '/readyz?ranges=all', pauseMs: 250 },
  // Each attempt involves every node, and leaves a line in the audit log.
  stoppable: { method: 'POST', path: '/v1/admin/stop-permit', pauseMs: 1_000 },
}
/** Waiting does not help with these. */
const MISTAKES = ['BAD_REQUEST', 'CONFIG_INVALID', 'HANDSHAKE_REFUSED', 'UNAUTHENTICATED', 'PERMISSION_DENIED'] as const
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
  const { method, path, pauseMs } = CHECKS[state]
  const deadlineMs = performance.now() + parseDurationMs('--timeout', String(flags.timeout))
  const leftMs = (): number => Math.ceil(deadlineMs - performance.now())
  let reason: string | undefined
  for (;;) {
    const signal = AbortSignal.timeout(Math.min(CHECK_MS_MAX, Math.max(CHECK_MS_MIN, leftMs())))
    try {
      await client.request(path, { method, signal })
      io.out(`${output === 'json' ? JSON.stringify({ state }) : state}\n`)
      return
    } catch (error) {
      if (MISTAKES.some((code) => hasCode(error, code))) throw error
      // An earlier answer says more than a check that was cut short.
      if (reason === undefined || !signal.aborted) reason = messageOf(error)
    }
    if (leftMs() <= 0) throw new CordilleraError('UNAVAILABLE', { detail: `the node is not ${state}: ${reason}` })
    // Two nodes that ask for the permit together may both be refused, so they must get out of step.
    await pause(Math.max(0, Math.min(pauseMs * (0.5 + Math.random() / 2), leftMs())))
  }
}
