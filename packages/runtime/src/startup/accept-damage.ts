import { CordilleraError, type Logger, loadLazily } from '@cordillera/base'
import { causeChain, explainOpenFailure } from '../errors.js'
import type { RepairOptions } from './repair-directory.js'

/** What `readFailure` makes of LevelDB's message. */
const REFUSED_BLOCK = /^stored data cannot be read: Corruption: /

/**
 * Runs `start`. If it fails because stored data is damaged and the user accepts the loss,
 * repairs what is left and starts again.
 *
 * A block that LevelDB refuses makes all tables due, so a second start may correct it without loss.
 */
export async function startWithRepair<Started>(
  options: RepairOptions,
  logger: Logger,
  start: () => Promise<Started>,
): Promise<Started> {
  const repairable = new Set(options.acceptsDamage ? ['STATE_DAMAGED', 'LOG_DAMAGED'] : [])
  let hasRetried = false
  for (;;) {
    try {
      return await start()
    } catch (cause) {
      const error = explainOpenFailure(cause)
      if (!hasRetried && causeChain(error).some(({ message }) => REFUSED_BLOCK.test(message))) {
        hasRetried = true
        continue
      }
      // Each kind of damage is repaired only once.
      if (!(error instanceof CordilleraError) || !repairable.delete(error.code)) throw error
      logger.warn('damage-accepted', { detail: String(error) })
      const { repairDirectory } = await loadLazily(() => import('./repair-directory.js'))
      await repairDirectory(error.code === 'LOG_DAMAGED' ? 'log' : 'state', options, logger)
    }
  }
}
