import type { NodeInfo } from '@cordillera/api'
import { CordilleraError } from '@cordillera/base'
import { type CommandContext, parseId } from '../command-context.js'
import { queryOf } from '../http/api-client.js'
import { formatTable } from '../output/table.js'

/** Compacts one node at a time, so that the other replicas of each range keep a quiet disk. */
export async function compact(context: CommandContext): Promise<void> {
  const { client, flags, print } = context
  const target = `/v1/admin/nodes${flags.node === undefined ? '' : `/${parseId('--node', flags.node)}`}`
  const list = async () => (await client.json<{ nodes: NodeInfo[] }>(target)).nodes
  const compacted: NodeInfo[] = []
  const failures: CordilleraError[] = []
  for (const node of await list()) {
    if (node.state === 'decommissioned') continue
    try {
      await compactNode(context, node)
      compacted.push(node)
    } catch (error) {
      if (!(error instanceof CordilleraError) || error.code === 'BAD_REQUEST') throw error
      const detail = `node ${node.nodeId} was not compacted: ${error.message}`
      failures.push(new CordilleraError(error.code, { detail }))
    }
  }
  const after = await list()
  const nodes = compacted.map(({ nodeId, bytes }) => {
    const bytesAfter = after.find((node) => node.nodeId === nodeId && node.state !== 'down')?.bytes ?? null
    return { nodeId, bytesBefore: bytes, bytesAfter }
  })
  print({ nodes }, formatTable(['NODE', 'BYTES BEFORE', 'BYTES AFTER'], nodes.map(Object.values)))
  if (failures.length === 0) return
  const detail = failures.map(({ message }) => message).join('; ')
  throw new CordilleraError(failures[0]!.code, { detail, details: { remedy: 'repeat the command with --node' } })
}

async function compactNode({ client, flags }: CommandContext, { nodeId, state }: NodeInfo): Promise<void> {
  if (state === 'down') throw new CordilleraError('UNAVAILABLE', { detail: 'it does not answer' })
  const { keyspace, hashed } = flags
  let cursor: string | undefined
  do {
    const target: string = `/v1/admin/nodes/${nodeId}/compact${queryOf({ keyspace, hashed, cursor })}`
    cursor = (await client.json<{ cursor?: string }>(target, { method: 'POST' })).cursor
  } while (cursor !== undefined)
}
