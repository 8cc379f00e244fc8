import {
  ClusterSchema,
  ExplanationSchema,
  HashesSchema,
  HashQuery,
  type NodeInfo,
  NodesSchema,
  type RangeHashes,
  RangesQuery,
  RangesSchema,
  type ScrubInfo,
  ScrubSchema,
  WeightBody,
} from '@cordillera/api'
import { unavailable } from '@cordillera/base'
import type { RequestGate } from '../request-gate.js'
import { type ApiRoute, idOf, route } from '../routing/api-route.js'
import { findRange, rangesPage, viewRange } from './range-pages.js'

export function clusterRoutes(requestGate: RequestGate): ApiRoute[] {
  return [
    {
      method: 'GET',
      path: '/v1/admin/cluster',
      audience: 'viewer',
      operationId: 'getCluster',
      tag: 'cluster',
      summary: 'Show the cluster and its health',
      answers: { 200: { description: 'The cluster.', schema: ClusterSchema } },
      handle: () => requestGate.node().cluster(),
    },
    {
      method: 'GET',
      path: '/v1/admin/nodes',
      audience: 'viewer',
      operationId: 'listNodes',
      tag: 'nodes',
      summary: 'List nodes',
      answers: { 200: { description: 'The nodes.', schema: NodesSchema } },
      handle: async () => ({ nodes: await requestGate.node().nodes() }),
    },
    {
      method: 'GET',
      path: '/v1/admin/nodes/{nodeId}',
      audience: 'viewer',
      operationId: 'getNode',
      tag: 'nodes',
      summary: 'Show a node',
      answers: { 200: { description: 'A list with only this node.', schema: NodesSchema } },
      refusals: ['NOT_FOUND'],
      handle: async (request) => ({ nodes: [await findNode(requestGate, idOf(request))] }),
    },
    route({
      method: 'PUT',
      path: '/v1/admin/nodes/{nodeId}/weight',
      audience: 'admin',
      operationId: 'setNodeWeight',
      tag: 'nodes',
      summary: 'Change the share of data, leaders and load that a node gets',
      description:
        'The weight lasts until it is set again, by this request or by a start with `--weight`. With `--processes`, the id of the first process stands for the whole machine, and each process gets this weight.',
      body: { schema: WeightBody, required: true, examples: { 'the default': { weight: 1 } } },
      answers: { 200: { description: 'The weight is stored. Repeating is safe.', schema: WeightBody } },
      refusals: ['NOT_FOUND', 'CONFLICT', 'OUTCOME_UNKNOWN'],
      handle: async (request) => {
        await requestGate.node().health.setWeight(idOf(request), request.body.weight)
        return request.body
      },
    }),
    route({
      method: 'GET',
      path: '/v1/admin/ranges',
      audience: 'viewer',
      operationId: 'listRanges',
      tag: 'ranges',
      summary: 'List ranges by key or by load',
      query: RangesQuery,
      answers: { 200: { description: 'A page. The last one has no `cursor`.', schema: RangesSchema } },
      refusals: ['NOT_FOUND', 'BAD_ENCODING', 'KEY_TOO_LARGE'],
      handle: async (request) => {
        const query = request.query
        if (query.node !== undefined) await requestGate.node().health.requireNode(query.node)
        return rangesPage(requestGate.node(), query)
      },
    }),
    {
      method: 'GET',
      path: '/v1/admin/ranges/{rangeId}',
      audience: 'viewer',
      operationId: 'getRange',
      tag: 'ranges',
      summary: 'Show a range',
      answers: { 200: { description: 'A list with only this range.', schema: RangesSchema } },
      refusals: ['NOT_FOUND'],
      handle: async (request) => ({ ranges: [viewRange(await findRange(requestGate.node(), idOf(request)))] }),
    },
    {
      method: 'GET',
      path: '/v1/admin/ranges/{rangeId}/explain',
      audience: 'viewer',
      operationId: 'explainRange',
      unstable: true,
      tag: 'ranges',
      summary: 'Explain the placement of a range',
      answers: { 200: { description: 'Decisions, newest first.', schema: ExplanationSchema } },
      refusals: ['NOT_FOUND'],
      handle: async (request) => {
        const { placement, health } = requestGate.node()
        const { rangeId, decisions } = await placement.explain(idOf(request))
        return { rangeId, decisions: [...(await health.explainContention(rangeId)), ...decisions] }
      },
    },
    route({
      method: 'POST',
      path: '/v1/admin/hash',
      audience: 'admin',
      operationId: 'hashRanges',
      unstable: true,
      tag: 'ranges',
      summary: 'Compare the replicas of ranges by hash, and replace those that differ from the majority',
      description:
        'Ranges are read one at a time, so allow a long timeout. A replica waits up to a minute for a busy store or for a transaction that is committing, and then reports the hash `null`.',
      query: HashQuery,
      answers: { 200: { description: 'The hashes of all ranges, or of one.', schema: HashesSchema } },
      refusals: ['NOT_FOUND'],
      handle: async (request) => ({ ranges: await requestGate.node().placement.hashes(request.query.range) }),
    }),
    {
      method: 'POST',
      path: '/v1/admin/ranges/{rangeId}/scrub',
      audience: 'admin',
      operationId: 'scrubRange',
      tag: 'ranges',
      summary: 'Read and compare all replicas of a range, and replace damaged ones',
      answers: { 200: { description: 'The scrub has finished.', schema: ScrubSchema } },
      refusals: ['NOT_FOUND'],
      handle: async (request) => describeScrub((await requestGate.node().placement.hashes(idOf(request)))[0]!),
    },
  ]
}

function describeScrub({ rangeId, replicas }: RangeHashes): ScrubInfo {
  const hashes = new Set(replicas.map(({ hash }) => hash))
  const isIncomplete = hashes.delete(null)
  const result = hashes.size > 1 ? 'diverged' : isIncomplete ? 'incomplete' : 'consistent'
  return { rangeId, result, replicas: [...replicas] }
}

async function findNode(requestGate: RequestGate, id: number): Promise<NodeInfo> {
  await requestGate.node().health.requireNode(id)
  const node = (await requestGate.node().nodes()).find(({ nodeId }) => nodeId === id)
  if (node === undefined) throw unavailable(`node ${id} has not finished joining`)
  return node
}
