import { readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'

/** The cores that this process may use. Node.js 20 ignores the CPU limit of a container. */
export function availableCores(): number {
  return Math.max(1, Math.floor(Math.min(availableParallelism(), containerCores())))
}

function containerCores(): number {
  try {
    // Without a limit, the quota is "max".
    const [quota, period] = readFileSync('/sys/fs/cgroup/cpu.max', 'utf8').split(' ').map(Number)
    return quota! / period! || Number.POSITIVE_INFINITY
  } catch {
    return Number.POSITIVE_INFINITY
  }
}
