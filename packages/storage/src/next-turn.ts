import type { Clock } from '@cordillera/base'

/** Yields to the event loop. */
export function nextTurn(clock: Clock): Promise<void> {
  return new Promise((resolve) => clock.defer(resolve))
}
