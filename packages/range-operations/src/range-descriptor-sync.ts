import { countWhile, type NodeId, sleep } from '@cordillera/base'
import { type Descriptor, encodeDescriptor } from '@cordillera/ranges'
import { defineRpc, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { NodeContext } from './node-context.js'

/** A page is decoded in one turn. Even 10,000 ranges need only about ten round trips. */
const PAGE_DESCRIPTORS_MAX = 1_000
/** A burst of splits then shares one fetch from each node, and routers lag only briefly. */
const FETCH_INTERVAL_MS = 100

/** The last change that the caller has received. The sequence starts again at every restart. */
const cursorSchema = v.object({ incarnation: schema.count, sequence: schema.count })
type Cursor = Infer<typeof cursorSchema>

/** A page of the descriptors of the node's own replicas that changed after the cursor. */
const CHANGED_RANGES = defineRpc({
  name: 'changed-ranges',
  request: cursorSchema,
  reply: v.nullable(v.object({ cursor: cursorSchema, descriptors: v.array(schema.descriptor) })),
  encodeReply: (page, protocol) =>
    page && { ...page, descriptors: page.descriptors.map((one) => encodeDescriptor(one, protocol)) },
})

interface Source {
  cursor: Cursor
  dueMs: number
  running?: Promise<void> | undefined
  /** The fetch that has not asked yet, so that later callers can share it. */
  next?: Promise<void> | undefined
}

/**
 * Exchanges changed descriptors with other nodes. It does not ask the placement driver, because
 * routing must work while the system range has no leader.
 */
export class RangeDescriptorSync {
  readonly #deps: NodeContext
  readonly #sources = new Map<NodeId, Source>()
  /** The latest change of each active replica, oldest first. */
  #changes: { readonly sequence: number; readonly descriptor: Descriptor }[] = []
  #sequence = 0
  /** Set this whenever a local descriptor changes. */
  isOutdated = true

  constructor(deps: NodeContext) {
    this.#deps = deps
    deps.rpc.handle(CHANGED_RANGES, (cursor) => this.#pageAfter(cursor))
  }

  /** Resolves once the router knows all that the node holds now, or the node has not answered. */
  fetch(node: NodeId): Promise<void> {
    const source = this.#sources.getOrInsertComputed(node, () => ({
      cursor: { incarnation: 0, sequence: 0 },
      dueMs: 0,
    }))
    source.next ??= this.#fetchNext(node, source)
    return source.next
  }

  async #fetchNext(node: NodeId, source: Source): Promise<void> {
    const { rpc, clock, router } = this.#deps
    await Promise.allSettled([source.running])
    if (clock.now() < source.dueMs) await sleep(clock, source.dueMs - clock.now())
    source.running = source.next
    source.next = undefined
    source.dueMs = clock.now() + FETCH_INTERVAL_MS
    for (;;) {
      const page = await rpc.tryCall(node, CHANGED_RANGES, source.cursor)
      if (!page) return
      router.learn(page.descriptors)
      source.cursor = page.cursor
      if (page.descriptors.length < PAGE_DESCRIPTORS_MAX) return
    }
  }

  #pageAfter(cursor: Cursor): { cursor: Cursor; descriptors: Descriptor[] } | null {
    const { incarnation } = this.#deps.identity
    if (this.isOutdated) this.#numberChanges()
    const after = cursor.incarnation === incarnation ? cursor.sequence : 0
    const from = countWhile(this.#changes, ({ sequence }) => sequence <= after)
    const page = this.#changes.slice(from, from + PAGE_DESCRIPTORS_MAX)
    if (page.length === 0) return null
    return { cursor: { incarnation, sequence: page.at(-1)!.sequence }, descriptors: page.map((one) => one.descriptor) }
  }

  /** Descriptors are immutable, so a changed one is a new object. */
  #numberChanges(): void {
    const unnumbered = new Set(Array.from(this.#deps.replicas.replicas(), ({ descriptor }) => descriptor))
    this.#changes = this.#changes.filter(({ descriptor }) => unnumbered.delete(descriptor))
    for (const descriptor of unnumbered) this.#changes.push({ sequence: ++this.#sequence, descriptor })
    this.isOutdated = false
  }
}
