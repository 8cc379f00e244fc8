import { CordilleraError, hasCode, NODE_STOP_TIMEOUT_MS } from '@cordillera/base'
import {
  createPinoLogger,
  LastExitFile,
  reportFatalErrors,
  type StartConfig,
  type StartedNode,
  type SupervisorLink,
  SystemClock,
  startNode,
} from '@cordillera/runtime'
import { printError } from '../output/print-error.js'
import { releaseBuffersEarly, tuneHeapGrowth } from './heap-growth.js'
import { allocatorVariables, mayForceStop, onStopRequest, relaunch } from './relaunch.js'

/**
 * Runs a node until the process exits.
 *
 * SIGINT, SIGTERM, or the loss of the terminal or of the parent's IPC channel drains the node and
 * exits with 0. A second signal, a slow drain, a failed store or an unexpected error exits with 1.
 * A node with siblings leaves the signals to its supervisor.
 */
export async function runStart(config: StartConfig, supervisor?: SupervisorLink): Promise<void> {
  const variables = supervisor === undefined ? allocatorVariables() : undefined
  if (variables !== undefined) return relaunch(variables)

  const logger = await createPinoLogger(config.logLevel)
  const lastExit = new LastExitFile(config.dataPath)
  let started: StartedNode | undefined
  let isStopping = false

  function fail(event: string, error: unknown): never {
    lastExit.onExit(event, error)
    logger.error(event, { error })
    const remedy = hasCode(error, 'STATE_DAMAGED') ? 'start the node again, which repairs what it can' : undefined
    printError(error instanceof CordilleraError ? error : String(error), remedy)
    process.exit(1)
  }

  async function stop(cause: string): Promise<void> {
    if (isStopping) {
      if (!mayForceStop(cause)) return
      lastExit.onExit('stopped-by-force')
      logger.warn('stopped-by-force', { cause })
      process.exit(1)
    }
    isStopping = true
    logger.info('stopping', { cause })
    // A person who presses Ctrl-C does not want to wait. After the other signals, nobody is waiting.
    await started?.leaveBalancers(cause === 'SIGTERM' || cause === 'SIGHUP' ? 'auto' : 0)
    setTimeout(() => {
      lastExit.onExit('stop-timed-out')
      logger.error('stop-timed-out', { afterMs: NODE_STOP_TIMEOUT_MS })
      process.exit(1)
    }, NODE_STOP_TIMEOUT_MS)
    // A node that is still starting has acknowledged nothing, and needs no drain.
    await started?.stop().catch((error) => fail('stop-failed', error))
    lastExit.onExit('stopped')
    logger.info('stopped')
    process.exit(0)
  }

  if (supervisor !== undefined) void supervisor.stopRequested.then(stop)
  else onStopRequest(stop)
  process.on('uncaughtException', (error) => fail('uncaught-exception', error))
  process.on('unhandledRejection', (error) => fail('unhandled-rejection', error))
  reportFatalErrors(config.dataPath)
  tuneHeapGrowth(supervisor?.plan.count)
  releaseBuffersEarly(supervisor?.plan.count)
  try {
    started = await startNode(config, logger, new SystemClock(), supervisor)
    await lastExit.onStarted()
  } catch (error) {
    lastExit.onExit('start-failed', error)
    const isExpected = error instanceof CordilleraError
    logger.error('start-failed', isExpected ? { code: error.code, detail: error.message } : { error })
    printError(error)
    process.exit(1)
  }

  void supervisor?.onStarted(started.node, logger)
  const error = await started.node.failed
  const isDiskStalled = error instanceof CordilleraError && error.details?.isStalled === true
  if (!isDiskStalled) fail('store-failed', error)
  lastExit.onStalled('store-failed', error)
  logger.error('store-failed', { error })
  printError(error)
  // `process.exit` would wait for the stalled calls in the thread pool. The delay lets peers see
  // the connections close.
  setTimeout(() => process.kill(process.pid, 'SIGKILL'), SOCKETS_CLOSE_MS)
}

/** Closing sockets takes only a few turns of the event loop, and the restart waits for this. */
const SOCKETS_CLOSE_MS = 200
