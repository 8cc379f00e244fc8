import { hasCode, type NodeId } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import { IdAllocator, SystemTable, type SystemTableDeps } from '@cordillera/router'
import { parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * Gives those that join a founded cluster their ids, kept in the system range under `join/<token>`: the same token, asked for by
 * whatever node and after whatever crash, is the same node. Ids are never used again; one whose writing was overtaken is nobody's.
 */
export class Admissions {
  readonly #table: SystemTable
  readonly #ids: IdAllocator

  /** `first`: the least id that the founding has left. */
  constructor({ first, ...deps }: SystemTableDeps & { readonly first: NodeId }) {
    this.#table = new SystemTable(deps)
    this.#ids = new IdAllocator({ ...deps, name: 'node', first })
  }

  /** Durable when it resolves. Rejects as the router does; then the same question again has the same answer. */
  async admit(token: string): Promise<NodeId> {
    const key = systemKey('join', token)
    for (;;) {
      const row = await this.#table.get(key)
      if (row !== undefined) return parse(record, row.value, 'CORRUPT', 'admission record').nodeId
      const nodeId = await this.#ids.allocate(1)
      try {
        await this.#table.put(key, { nodeId }, 0)
        return nodeId
      } catch (error) {
        // Somebody else was asked as well, and was faster.
        if (!hasCode(error, 'VERSION_MISMATCH')) throw error
      }
    }
  }
}

const record = v.object({ nodeId: schema.nodeId })
