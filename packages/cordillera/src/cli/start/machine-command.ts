import cluster from 'node:cluster'
import { loadLazily } from '@cordillera/base'
import {
  availableCores,
  createPinoLogger,
  invalidConfig,
  listSiblingStores,
  type MachineSettings,
  planMachine,
  processMemory,
  refuseInnerStore,
  type StartConfig,
  Supervisor,
} from '@cordillera/runtime'
import { printError } from '../output/print-error.js'
import { PROCESS_SCRIPT } from '../package-files.js'
import { onHangUp } from '../signals.js'
import { allocatorVariables } from './relaunch.js'

/** Runs `start --processes`. Signals and exit statuses mean the same as for a single node. */
export async function runMachine(config: StartConfig, settings: MachineSettings): Promise<void> {
  refuseInnerStore(config.dataPath)
  const { bytes: memoryBytes, heapBytes } = processMemory()
  const hardware = { cores: availableCores(), memoryBytes, heapBytes }
  const plan = planMachine(config, settings, hardware, await listSiblingStores(config.dataPath))
  if (plan.count === 1 && plan.surplus.length === 0)
    return (await loadLazily(() => import('./start-command.js'))).runStart(config)
  if (!cluster.isPrimary)
    throw invalidConfig(
      '--processes cannot run in a worker of node:cluster; turn off the cluster mode of your process manager',
    )

  const logger = await createPinoLogger(config.logLevel)
  logger.info('supervising', { processes: plan.count, retiring: plan.surplus.length, cores: plan.cores })
  // The processes inherit these.
  Object.assign(process.env, allocatorVariables(plan.count))
  const supervisor = new Supervisor(plan, PROCESS_SCRIPT, logger)
  for (const signal of ['SIGINT', 'SIGTERM']) {
    process.on(signal, () => (supervisor.isStopping ? supervisor.kill('stopped-by-force') : supervisor.stop(signal)))
  }
  onHangUp(() => supervisor.stop('SIGHUP'))
  process.on('disconnect', () => supervisor.stop('disconnect'))
  try {
    process.exit(await supervisor.run())
  } catch (error) {
    printError(error)
    process.exit(1)
  }
}
