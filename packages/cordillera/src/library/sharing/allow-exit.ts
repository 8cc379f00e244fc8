import { type Clock, sleep } from '@cordillera/base'
import type { FrameSocket } from './frame-socket.js'

/** Enough for pending writes to finish. Sharers wait this long if the owner stays busy. */
const PAUSE_MS_MAX = 250
const LASTING = /^(?:Timeout|TCP|UDP|Process)/
const PASSING = /Req|^Immediate/

/**
 * Lets an owner exit once its application is done. Busy sharers could otherwise keep it alive,
 * because a write to the disk would always be pending. This stops reading their requests until the
 * pending work is done. If the process is still alive then, it has a reason of its own.
 */
export async function allowExit(sockets: ReadonlySet<FrameSocket>, clock: Clock): Promise<void> {
  if (sockets.size === 0 || hasResource(LASTING) || !hasResource(PASSING)) return
  for (const { socket } of sockets) socket.pause()
  const untilMs = clock.now() + PAUSE_MS_MAX
  // The event loop decides whether to exit between two turns.
  for (let idleTurns = 0; idleTurns < 2 && clock.now() < untilMs;) {
    await sleep(clock, 1)
    idleTurns = hasResource(PASSING) ? 0 : idleTurns + 1
  }
  for (const { socket } of sockets) socket.resume()
}

function hasResource(kind: RegExp): boolean {
  return process.getActiveResourcesInfo().some((name) => kind.test(name))
}
