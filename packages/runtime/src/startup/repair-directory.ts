import { join } from 'node:path'
import type { Logger } from '@cordillera/base'
import {
  DamageHistory,
  markStateRepair,
  type NodeConfig,
  type RepairedPart,
  repairLogs,
  repairState,
  takeLogRepairReport,
  takeStateRepairReport,
} from '@cordillera/node'
import { LOG } from '../directory/directory-contents.js'
import type { OwnerAddresses } from '../directory/owner-file.js'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { copyDatabase } from '../leveldb/copy-database.js'
import { FileSystemDisk } from '../platform/file-system-disk.js'
import { SystemClock } from '../platform/system-clock.js'
import { DataDirectory, type OpenEngine } from './data-directory.js'

export interface RepairOptions extends Pick<NodeConfig, 'log'>, Pick<OwnerAddresses, 'supervisorPid'> {
  readonly path: string
  readonly acceptsDamage: boolean
  /** The caller takes the reports of the repairs, and passes their loss on. */
  readonly keepsReport?: boolean | undefined
}

export async function repairDirectory(
  part: RepairedPart,
  { path, log, supervisorPid, keepsReport }: RepairOptions,
  output: Logger,
): Promise<void> {
  const repairEngine: OpenEngine = (state) =>
    ClassicLevelEngine.repair(state, async () => {
      await markStateRepair(await FileSystemDisk.open(join(path, LOG)))
      await copyDatabase(state)
    })
  const openEngine = part === 'log' ? ClassicLevelEngine.open : repairEngine
  const directory = await DataDirectory.take(path, { http: '', peer: '', supervisorPid }, openEngine)
  try {
    const engine = await directory.openEngine({ replace: false })
    const clock = new SystemClock()
    const damage = await DamageHistory.open(directory.identityDisk, clock)
    const logger = damage.wrap(output)
    const platform = { ...directory, clock, logger }
    if (part === 'log') {
      await repairLogs(engine, { log }, platform)
      if (!keepsReport) await takeLogRepairReport(directory.logDisk)
    } else {
      const rows = await repairState(engine, { log }, platform)
      // The counts leave out the keys of a lost block or table.
      const detail = 'keys may be missing or have older values, and deleted keys may be back'
      logger.warn('state-repaired', { detail, ...rows })
      if (!keepsReport) await takeStateRepairReport(directory.logDisk)
    }
    await damage.save()
  } finally {
    await directory.close()
  }
}
