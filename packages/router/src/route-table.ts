import type { Key, RangeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { DescriptorCache } from '@cordillera/rpc'
import type { AnyBatch } from './pending-batch.js'
import { Route, type RouteContext } from './route.js'

/**
 * The known ranges, each with its route once it was needed, and one route more, `homeless`, which sends nothing: there
 * operations wait whose range is not known.
 */
export class RouteTable {
  readonly homeless: Route
  readonly #context: RouteContext
  readonly #cache: DescriptorCache
  readonly #routes = new Map<RangeId, Route>()

  constructor(context: RouteContext) {
    this.#cache = context.ranges.cache
    this.#context = context
    this.homeless = new Route(undefined, context)
  }

  routes(): Iterable<Route> {
    return this.#routes.values()
  }

  /** The route of the range that holds the key. */
  find(key: Key): Route {
    const descriptor = this.#cache.find(key)
    return descriptor === undefined ? this.homeless : this.#routeTo(descriptor)
  }

  /** The route of the range that holds the keys just below `end`; null: the greatest keys. */
  findBelow(end: Key | null): Route {
    const descriptor = this.#cache.findBelow(end)
    return descriptor === undefined ? this.homeless : this.#routeTo(descriptor)
  }

  get(rangeId: RangeId): Route | undefined {
    return this.#routes.get(rangeId)
  }

  /** Updates the routes of outdated ranges. Returns the batches to route again, oldest first. */
  update(outdated: readonly RangeId[]): AnyBatch[] {
    const stale = this.homeless.takeWaiting()
    for (const rangeId of outdated) {
      const descriptor = this.#cache.get(rangeId)
      if (descriptor === undefined) stale.push(...this.#drop(rangeId))
      else stale.push(...(this.#routes.get(rangeId)?.setDescriptor(descriptor) ?? []))
    }
    return stale.sort((a, b) => a.sequence - b.sequence)
  }

  #routeTo(descriptor: Descriptor): Route {
    let route = this.#routes.get(descriptor.rangeId)
    if (route === undefined) {
      route = new Route(descriptor, this.#context)
      this.#routes.set(descriptor.rangeId, route)
    }
    return route
  }

  #drop(rangeId: RangeId): AnyBatch[] {
    const route = this.#routes.get(rangeId)
    if (route === undefined) return []
    this.#routes.delete(rangeId)
    route.isCurrent = false
    return route.takeWaiting()
  }
}
