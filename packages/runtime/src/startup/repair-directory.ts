import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isoTime, type Logger } from '@cordillera/base'
import { DamageHistory, type NodeConfig, type RepairedLogs, repairLogs, repairState } from '@cordillera/node'
import type { OwnerAddresses } from '../directory/owner-file.js'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { copyDatabase } from '../leveldb/copy-database.js'
import { SystemClock } from '../platform/system-clock.js'
import { DataDirectory, type OpenEngine } from './data-directory.js'
import { PROGRESS_FILE } from './progress-file.js'

export interface RepairOptions extends Pick<NodeConfig, 'log'>, Pick<OwnerAddresses, 'supervisorPid'> {
  readonly path: string
  readonly acceptsDamage: boolean
  readonly onLogsRepaired?: ((repaired: RepairedLogs) => void) | undefined
}

export async function repairDirectory(
  part: 'log' | 'state',
  { path, log, supervisorPid, onLogsRepaired }: RepairOptions,
  output: Logger,
): Promise<void> {
  const openEngine: OpenEngine =
    part === 'log' ? ClassicLevelEngine.open : (state) => ClassicLevelEngine.repair(state, () => copyDatabase(state))
  const directory = await DataDirectory.take(path, { http: '', peer: '', supervisorPid }, openEngine)
  try {
    const engine = await directory.openEngine({ replace: false })
    const clock = new SystemClock()
    const damage = await DamageHistory.open(directory.identityDisk, clock)
    const logger = damage.wrap(output)
    const platform = { ...directory, clock, logger }
    if (part === 'log') {
      await rm(join(path, PROGRESS_FILE), { force: true })
      const repaired = await repairLogs(engine, { log }, platform)
      const { lastKeptWriteMs: keptMs, ...counts } = repaired
      logger.warn('log-repaired', { ...counts, lastKeptWrite: keptMs === undefined ? undefined : isoTime(keptMs) })
      onLogsRepaired?.(repaired)
    } else logger.warn('state-repaired', { ...(await repairState(engine, { log }, platform)) })
    await damage.save()
  } finally {
    await directory.close()
  }
}
