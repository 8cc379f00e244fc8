import type { NodeId } from '@cordillera/base'

/** The assumed time of a move apart from its data. */
const MOVE_MS = 500
/** A measurement ends after this long without a copy, or after five minutes. */
const GAP_MS = 10_000
const WINDOW_MS = 300_000
const COPIES_MIN = 4

/** A set of snapshots. All nodes work at once, so the busiest sender or receiver sets their time. */
export class Copies {
  count = 0
  bytes = 0
  fullSpeedMs = 0
  readonly #busyMs = new Map<string, number>()

  add(from: NodeId, to: NodeId, bytes: number, limits: Record<'movesPerNodeMax' | 'snapshotBytesPerSecMax', number>) {
    this.count++
    this.bytes += bytes
    const ms = MOVE_MS / limits.movesPerNodeMax + (bytes * 1_000) / limits.snapshotBytesPerSecMax
    for (const end of [`from ${from}`, `to ${to}`]) {
      this.#busyMs.set(end, (this.#busyMs.get(end) ?? 0) + ms)
      this.fullSpeedMs = Math.max(this.fullSpeedMs, this.#busyMs.get(end)!)
    }
  }
}

/** Learns how many times slower than full speed the latest copies were. */
export class CopySpeed {
  readonly #slowdowns = new Map<boolean, number>()
  #window = { copies: new Copies(), startMs: 0, endMs: 0 }

  onCopied(startMs: number, endMs: number, ...copy: Parameters<Copies['add']>): void {
    const old = this.#window
    const isOver = old.copies.count === 0 || startMs - old.endMs > GAP_MS || startMs - old.startMs > WINDOW_MS
    this.#window = isOver ? { copies: new Copies(), startMs, endMs } : { ...old, endMs }
    const { copies, startMs: firstMs } = this.#window
    copies.add(...copy)
    if (copies.count >= COPIES_MIN) this.#slowdowns.set(isBulk(copies), (endMs - firstMs) / copies.fullSpeedMs)
  }

  slowdownOf(copies: Copies): number | undefined {
    return this.#slowdowns.get(isBulk(copies))
  }
}

/** Copies of nearly empty ranges say nothing about those of full ones. */
const isBulk = ({ bytes, count }: Copies): boolean => bytes > count * (4 << 20)
