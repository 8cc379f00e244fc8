/**
 * Keeps `chains` calls going, each of which resolves to the number of units that it handled.
 * Returns the units per second, and the CPU time of all threads of this process per unit. It sets
 * no timer, so it also suits calls that never yield to the event loop.
 */
export async function measureOwnRate(call: () => number | Promise<number>, chains: number, seconds: number) {
  const cpuBefore = process.cpuUsage()
  const startedAt = performance.now()
  const endsAt = startedAt + seconds * 1_000
  let count = 0
  const chain = async () => {
    while (performance.now() < endsAt) {
      const units = await call()
      count += units
    }
  }
  await Promise.all(Array.from({ length: chains }, chain))
  const { user, system } = process.cpuUsage(cpuBefore)
  return { perSec: (count * 1_000) / (performance.now() - startedAt), cpuMicros: (user + system) / count }
}
