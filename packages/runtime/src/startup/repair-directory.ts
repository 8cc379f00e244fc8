import { join } from 'node:path'
import { hasCode, type Logger } from '@cordillera/base'
import {
  DamageHistory,
  dropUnreplayableWrites,
  markStateRepair,
  type NodeConfig,
  type RepairedPart,
  repairLogs,
  repairState,
} from '@cordillera/node'
import type { StateEngine } from '@cordillera/storage'
import { LOG } from '../directory/directory-contents.js'
import type { OwnerAddresses } from '../directory/owner-file.js'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { copyDatabase } from '../leveldb/copy-database.js'
import { openReadOnlyEngine } from '../leveldb/read-only-engine.js'
import { FileSystemDisk } from '../platform/file-system-disk.js'
import { SystemClock } from '../platform/system-clock.js'
import { DataDirectory, type OpenEngine } from './data-directory.js'

export interface RepairOptions extends Pick<NodeConfig, 'log'>, Pick<OwnerAddresses, 'supervisorPid'> {
  readonly path: string
  readonly acceptsDamage: boolean
}

type RepairPlatform = Parameters<typeof repairLogs>[2]

export async function repairDirectory(part: RepairedPart, options: RepairOptions, output: Logger): Promise<void> {
  const { path, log } = options
  const run = (openEngine: OpenEngine, step: (engine: StateEngine, platform: RepairPlatform) => Promise<void>) =>
    withDirectory(options, output, openEngine, step)
  if (part === 'log') return run(ClassicLevelEngine.open, (engine, platform) => repairLogs(engine, { log }, platform))

  // This comes first, because a lost value looks like a missing one once the tables are repaired.
  const openCopy: OpenEngine = (state) => openReadOnlyEngine(state, { verifiesTables: true, opensDamaged: true })
  await run(openCopy, (engine, platform) => dropUnreplayableWrites(engine, { log }, platform)).catch((error) => {
    // Even the metadata is damaged, so no value can be told from a lost one. The next step reports that.
    if (!hasCode(error, 'STATE_DAMAGED')) throw error
  })
  const repairEngine: OpenEngine = (state) =>
    ClassicLevelEngine.repair(state, async () => {
      await markStateRepair(await FileSystemDisk.open(join(path, LOG)))
      await copyDatabase(state)
    })
  await run(repairEngine, async (engine, platform) => {
    const rows = await repairState(engine, { log }, platform)
    // The counts leave out the keys of a lost block or table.
    const detail = 'keys may be missing or have older values, and deleted keys may be back'
    platform.logger.warn('state-repaired', { detail, ...rows })
  })
}

/** Runs one step of a repair while it holds the directory's lock. */
async function withDirectory(
  { path, supervisorPid }: RepairOptions,
  output: Logger,
  openEngine: OpenEngine,
  step: (engine: StateEngine, platform: RepairPlatform) => Promise<void>,
): Promise<void> {
  const directory = await DataDirectory.take(path, { http: '', peer: '', supervisorPid }, openEngine)
  try {
    const engine = await directory.openEngine({ replace: false })
    const clock = new SystemClock()
    const damage = await DamageHistory.open(directory.identityDisk, clock)
    await step(engine, { ...directory, clock, logger: damage.wrap(output) })
    await damage.save()
  } finally {
    await directory.close()
  }
}
