import { ignoreMismatch, type NodeId } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import { IdAllocator, SystemTable, type SystemTableDeps } from '@cordillera/router'
import { parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * Assigns ids to joining nodes, in the rows `join/<token>`. A token always gets the same id,
 * whichever node is asked. Ids are never reused.
 */
export class NodeIdAllocator {
  readonly #table: SystemTable
  readonly #ids: IdAllocator

  /** `first` is the lowest id that no initial node has. */
  constructor({ first, ...deps }: SystemTableDeps & { readonly first: NodeId }) {
    this.#table = new SystemTable(deps)
    this.#ids = new IdAllocator({ ...deps, name: 'node', first })
  }

  /** Resolves once the id is durable. Safe to retry. */
  async admit(token: string): Promise<NodeId> {
    const key = systemKey('join', token)
    for (;;) {
      const row = await this.#table.get(key)
      if (row !== undefined) return parse(record, row.value, 'CORRUPT', 'admission record').nodeId
      const nodeId = await this.#ids.allocate(1)
      // Another node may admit the same token first.
      if ((await this.#table.put(key, { nodeId }, 0).catch(ignoreMismatch)) !== undefined) return nodeId
    }
  }
}

const record = v.object({ nodeId: schema.nodeId })
