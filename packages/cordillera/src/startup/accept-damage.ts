import { CordilleraError, type Logger } from '@cordillera/base'
import { type NodeConfig, repairLogs, repairState } from '@cordillera/node'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { copyDatabase } from '../leveldb/copy-database.js'
import { SystemClock } from '../platform/system-clock.js'
import { DataDirectory } from './data-directory.js'

/**
 * Runs `start`. If it fails because stored data is damaged and the operator accepts the loss,
 * repairs what is left and starts again.
 */
export async function startAccepting<Started>(
  { path, acceptsDamage, log }: { readonly path: string; readonly acceptsDamage: boolean } & Pick<NodeConfig, 'log'>,
  logger: Logger,
  start: () => Promise<Started>,
): Promise<Started> {
  const repairs = new Map(acceptsDamage ? REPAIRS : [])
  for (;;) {
    try {
      return await start()
    } catch (error) {
      const code = error instanceof CordilleraError ? error.code : ''
      const repair = repairs.get(code)
      if (repair === undefined) throw error
      repairs.delete(code)
      logger.warn('damage-accepted', { detail: String(error) })
      await repair(path, log, logger)
    }
  }
}

type Repair = (path: string, log: NodeConfig['log'], logger: Logger) => Promise<void>

/** By the code of the error that they mend. */
const REPAIRS: readonly (readonly [string, Repair])[] = [
  ['STATE_DAMAGED', repairDirectory],
  ['LOG_DAMAGED', repairLog],
]

async function repairLog(path: string, log: NodeConfig['log'], logger: Logger): Promise<void> {
  const directory = await DataDirectory.take(path, { http: '', peer: '' }, ClassicLevelEngine.open)
  try {
    const engine = await directory.openEngine({ anew: false })
    const replicas = await repairLogs(engine, { log }, { ...directory, clock: new SystemClock(), logger })
    logger.warn('log-repaired', { replicas })
  } finally {
    await directory.closeEngine()
    await directory.release()
  }
}

/** Keeps a copy of the damaged database beside it. */
async function repairDirectory(path: string, log: NodeConfig['log'], logger: Logger): Promise<void> {
  const directory = await DataDirectory.take(path, { http: '', peer: '' }, (state) =>
    ClassicLevelEngine.repair(state, () => copyDatabase(state)),
  )
  try {
    const engine = await directory.openEngine({ anew: false })
    const rows = await repairState(engine, { log }, { ...directory, clock: new SystemClock(), logger })
    logger.warn('state-repaired', { ...rows })
  } finally {
    await directory.closeEngine()
    await directory.release()
  }
}
