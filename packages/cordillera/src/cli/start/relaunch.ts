import { spawn } from 'node:child_process'
import { constants } from 'node:os'
import { onHangUp } from '../signals.js'
import { isMemoryTight } from './heap-growth.js'

/** A fixed threshold makes glibc return each large buffer to the kernel as soon as it is freed. */
const ALLOCATOR_VARIABLES = { MALLOC_MMAP_THRESHOLD_: '65536', MALLOC_ARENA_MAX: '2' }
/** `exec` or `child`. It also prevents a loop, as glibc hides its variables from a setuid program. */
const RELAUNCHED = 'RELAUNCHED_BY_CORDILLERA'
const SIGNALS = ['SIGINT', 'SIGTERM'] as const

/**
 * The variables that a node in a small container needs, and that this process lacks. glibc reads
 * them only when a process starts. See decision 0016 of `runtime`.
 */
export function allocatorVariables(processes = 1): Record<string, string> | undefined {
  const { env, versions } = process
  if (!isMemoryTight(processes) || RELAUNCHED in env || 'bun' in versions || 'deno' in versions) return undefined
  if ('MALLOC_MMAP_THRESHOLD_' in env || env.GLIBC_TUNABLES?.includes('mmap_threshold')) return undefined
  const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } }
  if (header.glibcVersionRuntime === undefined) return undefined
  return Object.fromEntries(Object.entries(ALLOCATOR_VARIABLES).filter(([name]) => !(name in env)))
}

/**
 * Runs this command again with more variables. The new process replaces this one if it can.
 * Otherwise it is a child, and this process passes on requests to stop, and exits when it does.
 */
export function relaunch(variables: Record<string, string>): void {
  const args = [...process.execArgv, ...process.argv.slice(1)]
  const envFor = (way: string) => ({ ...process.env, ...variables, [RELAUNCHED]: way })
  // This would close the IPC channel to a process manager.
  if (!process.connected) process.execve!(process.execPath, [process.execPath, ...args], envFor('exec'))

  const child = spawn(process.execPath, args, { env: envFor('child'), stdio: [0, 1, 2, 'ipc'] })
  // A message fails only if the child is about to exit.
  for (const cause of [...SIGNALS, 'disconnect']) process.on(cause, () => child.send(cause, () => {}))
  onHangUp(() => child.send('SIGHUP', () => {}))
  child.on('exit', (status, signal) => process.exit(status ?? 128 + constants.signals[signal!]))
}

/** A repeated signal means that somebody is impatient. A lost terminal or parent does not. */
export function mayForceStop(cause: string): boolean {
  return SIGNALS.some((signal) => signal === cause)
}

/**
 * Reports SIGINT, SIGTERM, a hang-up and `disconnect`, also those that reach the parent from
 * {@link relaunch}.
 */
export function onStopRequest(stop: (cause: string) => void): void {
  onHangUp(() => stop('SIGHUP'))
  if (process.env[RELAUNCHED] !== 'child') {
    for (const cause of [...SIGNALS, 'disconnect']) process.on(cause, () => stop(cause))
    // The channel may have closed while this process was loading.
    if (process.connected === false) stop('disconnect')
    return
  }
  // Terminals and systemd signal both processes at once, which must count as one request.
  const counts = { own: 0, parent: 0 }
  for (const signal of SIGNALS) process.on(signal, () => ++counts.own > counts.parent && stop(signal))
  process.on('message', (cause: string) => (!mayForceStop(cause) || ++counts.parent > counts.own) && stop(cause))
  // The parent was killed, and that was meant for the node. A drain would keep the directory locked.
  const die = () => process.kill(process.pid, 'SIGKILL')
  if (process.connected) process.on('disconnect', die)
  else die()
}
