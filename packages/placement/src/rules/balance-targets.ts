import type { NodeId } from '@cordillera/base'
import type { ClusterState } from './cluster-state.js'
import { bandAround, costOf, countBand, isOutside, type ToleranceBand } from './tolerance-band.js'

/** A disk gets its full target only up to this fill. The rest is for its log and compactions. */
const FILL_MAX = 0.75
/** Smaller differences in data do not matter, as a fraction of `rangeSplitBytes`. */
const DATA_SLACK = 1 / 2
/**
 * The least unit of the data's cost, as a multiple of `rangeSplitBytes`. See `ToleranceBand.unit`.
 */
const DATA_UNIT_MIN = 5
/** A smaller range is not worth a move for its data, as a fraction of `rangeSplitBytes`. */
const DATA_MOVE_MIN = 1 / 64

/** The part of a `ProjectedNode` that targets depend on. Its figures change with the projection. */
interface Holder {
  readonly at: number
  readonly machine: NodeId
  readonly isUp: boolean
  readonly isDead: boolean
  readonly isLeaving: boolean
  readonly receives: boolean
  readonly size: number
  readonly replicas: number
  readonly diskBytes: number
}

/** A range, of which one replica takes this space. */
export interface SizedRange {
  readonly diskBytes: number
}

/** The replicas and the data that one node should hold. */
interface NodeTarget {
  readonly replicas: ToleranceBand
  /** In bytes on disk. */
  readonly data: ToleranceBand
  /** With more data than this, the node sheds replicas. */
  readonly overfullBytes: number
  /** The node is given no more data than this, whatever the reason for a move. */
  readonly bytesMax: number
}

/** The bytes that a node's replicas could take. Other programs' files make a disk smaller. */
interface Room {
  readonly nowBytes: number
  /** Includes the space of departed replicas, which takes a minute or two to come back. */
  readonly soonBytes: number
}

/**
 * Divides the replicas and their data among the nodes that accept them. Targets follow the
 * weights, but none exceeds three quarters of its room. If the data does not fit then, all disks
 * fill alike. So a large disk attracts nothing, and an empty one always gets data. See decision
 * 0014.
 */
export class BalanceTargets {
  readonly #byNode = new Map<Holder, NodeTarget>()
  readonly #moveBytesMin: number
  readonly #tolerance: number

  /** Call before the projection includes any operator. Moves change neither totals nor rooms. */
  constructor(state: ClusterState, nodes: readonly Holder[]) {
    const receivers = nodes.filter(({ receives }) => receives)
    const { balanceTolerance, rangeSplitBytes, leadersIn } = state.settings
    this.#moveBytesMin = DATA_MOVE_MIN * rangeSplitBytes
    this.#tolerance = balanceTolerance
    const rooms = roomsOf(state, nodes)
    // A node that is briefly down keeps its replicas.
    const holders = nodes.filter(({ isUp, isLeaving, isDead }) => isUp || isLeaving || isDead)
    const totalBytes = sum(holders.map(({ diskBytes }) => diskBytes))
    const totalRoomBytes = sum([...rooms.values()].map(({ soonBytes }) => soonBytes))
    const fill = Math.max(FILL_MAX, totalBytes / Math.max(1, totalRoomBytes))
    const capOf = (node: Holder): number => fill * rooms.get(node)!.soonBytes
    const addTarget = (node: Holder, bytes: number, replicas: number, isLimited: boolean): void => {
      const { nowBytes, soonBytes } = rooms.get(node)!
      const widthAround = (target: number): number => {
        const slackBytes = Math.max(balanceTolerance * target, DATA_SLACK * rangeSplitBytes)
        // The band must end well before the disk does.
        return Math.max(0, Math.min(slackBytes, (soonBytes - target) / 2))
      }
      const widthBytes = widthAround(bytes)
      // Balancing keeps a disk with room near its target, unless `leadersIn` gives it more than
      // that.
      const mayFill = isLimited || leadersIn !== ''
      // Departed replicas count twice once their space is free, and a tight disk would fetch them
      // back.
      const isSettling = soonBytes > nowBytes && fill * nowBytes < bytes + widthBytes
      this.#byNode.set(node, {
        replicas: countBand(replicas, balanceTolerance),
        data: bandAround(bytes, widthBytes, Math.max(bytes, DATA_UNIT_MIN * rangeSplitBytes)),
        overfullBytes: mayFill ? capOf(node) + widthAround(capOf(node)) : Number.POSITIVE_INFINITY,
        bytesMax: isSettling ? Number.NEGATIVE_INFINITY : fill * nowBytes,
      })
    }

    // An unhealthy or draining node gets nothing, and keeps as much as its disk has room for.
    let restBytes = totalBytes
    let restReplicas = sum(holders.map(({ replicas }) => replicas))
    for (const node of rooms.keys()) {
      if (node.receives) continue
      const isLimited = capOf(node) < node.diskBytes
      const kept = isLimited ? capOf(node) / node.diskBytes : 1
      addTarget(node, kept * node.diskBytes, kept * node.replicas, isLimited)
      restBytes -= kept * node.diskBytes
      restReplicas -= kept * node.replicas
    }

    const evenBytes = findEvenTarget(
      restBytes,
      receivers.map((node) => ({ size: node.size, cap: capOf(node) })),
    )
    const bytesOf = (node: Holder): number => Math.min(evenBytes * node.size, capOf(node))
    const placedBytes = sum(receivers.map(bytesOf))
    const totalSize = sum(receivers.map(({ size }) => size))
    for (const node of receivers) {
      const part = placedBytes < 1 ? node.size / totalSize : bytesOf(node) / placedBytes
      addTarget(node, bytesOf(node), part * restReplicas, capOf(node) / node.size < evenBytes)
    }
  }

  /** The node must be up, and must not be leaving. */
  of(node: Holder): NodeTarget {
    return this.#byNode.get(node)!
  }

  isOutside(node: Holder): boolean {
    if (!node.receives) return false
    const { replicas, data } = this.of(node)
    return isOutside(replicas, node.replicas) || isOutside(data, node.diskBytes)
  }

  /** True if the node has too much data for its disk, and not just more than the others. */
  isOverfull(node: Holder): boolean {
    return node.diskBytes > (this.#byNode.get(node)?.overfullBytes ?? Number.POSITIVE_INFINITY)
  }

  hasRoomFor(node: Holder, { diskBytes }: SizedRange): boolean {
    return node.diskBytes + diskBytes <= this.of(node).bytesMax
  }

  /** How far the node is above its target, or below it if negative. It orders nodes. */
  excessOf(node: Holder): number {
    const { replicas, data } = this.of(node)
    return (node.replicas - replicas.target) / replicas.unit + (node.diskBytes - data.target) / data.unit
  }

  /** The cost that a move of a replica saves. A node that is leaving or down has none. */
  gainOfMove(range: SizedRange, from: Holder, to: Holder): number {
    return this.#gainOfCount(from, -1) + this.#gainOfCount(to, 1) + this.gainForData(range, from, to)
  }

  /**
   * The least gain that a move for targets alone needs. It is what the move would gain if one
   * target were off by a quarter of the tolerance, as targets can be when the free space changes.
   */
  priceOfMove({ diskBytes }: SizedRange, from: Holder, to: Holder): number {
    const stepOf = ({ replicas, data }: NodeTarget): number => 1 / replicas.unit + diskBytes / data.unit
    return (this.#tolerance / 4) * (stepOf(this.of(from)) + stepOf(this.of(to)))
  }

  /** The part of {@link gainOfMove} that comes from the data. */
  gainForData(range: SizedRange, from: Holder, to: Holder): number {
    const gain = this.#gainOfBytes(from, -range.diskBytes) + this.#gainOfBytes(to, range.diskBytes)
    return this.isSmall(range) ? Math.min(0, gain) : gain
  }

  /** The move of a small range never gains more than that of an empty one. */
  isSmall({ diskBytes }: SizedRange): boolean {
    return diskBytes < this.#moveBytesMin
  }

  #gainOfCount(node: Holder, change: number): number {
    const band = this.#byNode.get(node)?.replicas
    return band === undefined ? 0 : costOf(band, node.replicas) - costOf(band, node.replicas + change)
  }

  #gainOfBytes(node: Holder, change: number): number {
    const band = this.#byNode.get(node)?.data
    return band === undefined ? 0 : costOf(band, node.diskBytes) - costOf(band, node.diskBytes + change)
  }
}

/**
 * For each node that is up and stays. Siblings divide their disk, and an unmeasured one has no
 * limit.
 */
function roomsOf(state: ClusterState, nodes: readonly Holder[]): Map<Holder, Room> {
  const isStaying = ({ isUp, isLeaving }: Holder): boolean => isUp && !isLeaving
  const machines = new Map<NodeId, { heldBytes: number; releasedBytes: number; siblings: number }>()
  for (const node of nodes) {
    const machine = machines.getOrInsertComputed(node.machine, () => ({ heldBytes: 0, releasedBytes: 0, siblings: 0 }))
    machine.releasedBytes += state.nodes[node.at]!.releasedBytes ?? 0
    machine.heldBytes += node.diskBytes
    if (isStaying(node)) machine.siblings++
  }
  const rooms = new Map<Holder, Room>()
  for (const node of nodes.filter(isStaying)) {
    const { disk = UNLIMITED } = state.nodes[node.at]!
    const { heldBytes, releasedBytes, siblings } = machines.get(node.machine)!
    const roomWith = (moreBytes: number): number =>
      Math.min(disk.capacityBytes, heldBytes + disk.freeBytes + moreBytes) / siblings
    rooms.set(node, { nowBytes: roomWith(0), soonBytes: roomWith(releasedBytes) })
  }
  return rooms
}

const UNLIMITED = { capacityBytes: Number.MAX_SAFE_INTEGER, freeBytes: Number.MAX_SAFE_INTEGER }

/** The target at which all data has a place, if each node takes that times its size, or its cap. */
function findEvenTarget(totalBytes: number, nodes: readonly { size: number; cap: number }[]): number {
  let restBytes = totalBytes
  let restSize = sum(nodes.map(({ size }) => size))
  let evenBytes = 0
  for (const { size, cap } of nodes.toSorted((a, b) => a.cap / a.size - b.cap / b.size)) {
    evenBytes = Math.min(restBytes / restSize, cap / size)
    if (evenBytes < cap / size) break
    restBytes -= cap
    restSize -= size
  }
  return evenBytes
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
