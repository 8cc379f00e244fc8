import type { NodeId } from '@cordillera/base'
import type { ClusterPicture, DiskPicture } from './cluster-picture.js'
import { machineOf, type OnMachine } from './machines.js'

/** A disk stops receiving well before it sheds, so that no replica moves back. See decision 0012. */
const TIGHT = { fill: 0.7, roomFactor: 1.25 }
const OVERFULL = { fill: 0.8, roomFactor: 1.5 }

/** Free bytes leave out running copies. Held and released bytes are those of ranges, uncompressed. */
type Disk = Record<keyof DiskPicture | 'heldBytes' | 'releasedBytes', number>

/** The disk of each machine. One that was not measured is never tight, and relieves no other. */
export class Disks {
  readonly #byMachine = new Map<NodeId, Disk>()
  readonly #roomiestBytes: number
  readonly #largestRangeBytes: number

  constructor({ nodes, ranges }: ClusterPicture, receivers: readonly OnMachine[]) {
    for (const node of nodes) {
      if (node.disk === undefined || node.contact.kind === 'down') continue
      const releasedBytes = (node.releasedBytes ?? 0) + (this.#byMachine.get(machineOf(node))?.releasedBytes ?? 0)
      this.#byMachine.set(machineOf(node), { ...node.disk, heldBytes: 0, releasedBytes })
    }
    this.#roomiestBytes = Math.max(0, ...receivers.map((node) => this.roomOf(node)))
    this.#largestRangeBytes = ranges.reduce((largest, { bytes }) => Math.max(largest, bytes), 0)
  }

  add(node: OnMachine, figure: keyof Disk, bytes: number): void {
    const disk = this.#byMachine.get(machineOf(node))
    if (disk !== undefined) disk[figure] = Math.max(0, disk[figure] + bytes)
  }

  roomOf(node: OnMachine): number {
    return this.#byMachine.get(machineOf(node))?.freeBytes ?? 0
  }

  /** True if one more range may fill the disk too far, while another has clearly more room. */
  isTight(node: OnMachine): boolean {
    const disk = this.#byMachine.get(machineOf(node))
    if (disk === undefined || this.#roomiestBytes <= TIGHT.roomFactor * disk.freeBytes) return false
    return isAbove(TIGHT, disk, disk.releasedBytes + this.#largestRangeBytes, -this.#largestRangeBytes)
  }

  /** Counts the space of departed replicas as free, or the disk would shed until it came back. */
  isOverfull(node: OnMachine): boolean {
    const disk = this.#byMachine.get(machineOf(node))
    return disk !== undefined && this.isTight(node) && isAbove(OVERFULL, disk, 0, disk.releasedBytes)
  }

  /** True if `to` has much more room even after the move. Nodes that share a disk never do. */
  relieves(from: OnMachine, to: OnMachine, bytes: number): boolean {
    const { freeBytes, releasedBytes } = this.#byMachine.get(machineOf(from))!
    return this.roomOf(to) - bytes > OVERFULL.roomFactor * (freeBytes + releasedBytes + bytes)
  }
}

/** Only the space that ranges can have counts, so other programs' files make a disk smaller. */
function isAbove({ fill }: typeof TIGHT, disk: Disk, moreHeldBytes: number, moreFreeBytes: number): boolean {
  const freeBytes = disk.freeBytes + moreFreeBytes
  const usedBytes = Math.min(disk.heldBytes + moreHeldBytes, disk.capacityBytes - freeBytes)
  return usedBytes > fill * (usedBytes + freeBytes)
}
