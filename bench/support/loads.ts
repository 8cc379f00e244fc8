import type { SettingsPatch } from '@cordillera/api'
import type { LocalCluster, NodeProcess } from '../../tools/local-cluster.ts'
import { type CpuUser, cpuSecondsOfAll } from './compare.ts'
import type { ConnectJobs } from './connect-client.ts'
import type { HttpJobs } from './http-client.ts'
import { JobProcess } from './job-process.ts'
import { type Api, KEY_KINDS, type Method, randomValues } from './keys.ts'
import type { OnWindow, Timing, WindowFigures } from './latencies.ts'

/**
 * Closed-loop loads for `compare`. A subject is a cluster under test:
 * - `nodes` have a `url` and `cpuSeconds()`, and may have `metrics()`.
 * - `api` is `etcd` for etcd's JSON gateway.
 * - `client` is a process that has opened the subject's client library.
 *
 * A load runs unmeasured for `leadInSeconds`, and then for `seconds`. It calls `onWindow` with
 * `opened` and `closed` around that second part.
 */
const HTTP_CLIENT = new URL('http-client.ts', import.meta.url)
const VALUES = randomValues().map((value) => value.toString('base64'))

export interface DataSet {
  keys: string[]
  /** In base64. */
  values: string[]
}

export interface MeasuredNode extends CpuUser {
  metrics?(): Promise<Map<string, number>>
}

export interface HttpSubject {
  nodes: readonly (MeasuredNode & { url: string })[]
  api?: Api | undefined
}

/** A process that generates load. */
interface LoadClient<Job> extends CpuUser {
  do: (job: { kind: 'measure' } & Job & Timing, onEvent: OnWindow) => Promise<WindowFigures>
}

export interface ClientSubject<Operation> {
  nodes: readonly MeasuredNode[]
  /** May be missing in a run that has only HTTP loads. */
  client?: LoadClient<{ operation: Operation; inFlight: number }>
}

/** A local cluster, whose client comes from {@link openConnectClient}. */
export interface ClusterSubject {
  name: string
  cluster: LocalCluster
  nodes: NodeProcess[]
  client?: JobProcess<ConnectJobs>
}

interface HttpLoadOptions {
  client: JobProcess<HttpJobs>
  method: Method
  connections: number
  target: 'one' | 'all'
  data: DataSet
}

export type LoadTiming = Timing & { onWindow?: OnWindow }
export type LoadFigures = Awaited<ReturnType<typeof measure>>

/** Every client gets this, so that all subjects store the same keys and values. */
export function dataSet(count: number): DataSet {
  return { keys: Array.from({ length: count }, (_, i) => KEY_KINDS.even(i)), values: VALUES }
}

/** Starts the process for autocannon. One serves all subjects for a whole run, so it stays warm. */
export function startHttpClient() {
  return JobProcess.fork<HttpJobs>(HTTP_CLIENT)
}

/** `client` comes from {@link startHttpClient}. `target` is `one` for the first node, or `all`. */
export function httpLoad({ client, method, connections, target, data }: HttpLoadOptions) {
  return {
    name: `${method.toLowerCase()}-${connections}-${target}`,
    run({ nodes, api }: HttpSubject, timing: LoadTiming) {
      const urls = (target === 'one' ? nodes.slice(0, 1) : nodes).map(({ url }) => url)
      return measure(client, { ...data, api, method, connections, urls }, nodes, timing)
    },
  }
}

export function clientLoad<const Operation extends string>({
  operation,
  inFlight,
  via = 'client',
}: {
  operation: Operation
  inFlight: number
  via?: string
}) {
  return {
    name: `${operation}-${inFlight}-${via}`,
    run: ({ client, nodes }: ClientSubject<Operation>, timing: LoadTiming) =>
      measure(client!, { operation, inFlight }, nodes, timing),
  }
}

export async function changeSettings({ nodes }: LocalCluster, patch: SettingsPatch) {
  const headers = { 'content-type': 'application/json' }
  await nodes[0]!.json('/v1/admin/settings', { method: 'PUT', headers, body: JSON.stringify(patch) })
}

/** Writes every key once. */
export function fillOverHttp({ nodes, api }: HttpSubject, data: DataSet) {
  const job = { ...data, api, method: 'PUT' as const, connections: 64, urls: nodes.map(({ url }) => url) }
  const client = startHttpClient()
  return client.do({ kind: 'fill', ...job }).finally(() => client.stop())
}

/** Starts a `connect()` client, which writes every key once. `library` may name another build. */
export async function openConnectClient(
  nodes: readonly { peerAddress: string }[],
  data: DataSet,
  library = 'cordillera',
) {
  const client = JobProcess.fork<ConnectJobs>(new URL('connect-client.ts', import.meta.url))
  await client.do({ kind: 'open', library, addresses: nodes.map((node) => node.peerAddress), ...data })
  return client
}

async function measure<Job extends object>(
  client: LoadClient<NoInfer<Job>>,
  job: Job,
  nodes: readonly MeasuredNode[],
  { onWindow = () => {}, ...timing }: LoadTiming,
) {
  const counters: Promise<Counters>[] = []
  const { operations, p50Ms, p99Ms } = await client.do({ kind: 'measure', ...job, ...timing }, (edge) => {
    onWindow(edge)
    counters.push(readCounters(client, nodes))
  })
  const [before, after] = await Promise.all(counters)
  if (operations === 0) throw new Error('No request was answered in time. Use more --seconds.')
  const each = (counter: keyof Counters) => (after![counter] - before![counter]) / operations
  return {
    perSec: operations / timing.seconds,
    p50Ms,
    p99Ms,
    cpuMicros: each('cpuSeconds') * 1e6,
    clientCpuMicros: each('clientCpuSeconds') * 1e6,
    frames: each('frames'),
  }
}

type Counters = Record<'cpuSeconds' | 'clientCpuSeconds' | 'frames', number>

async function readCounters(client: CpuUser, nodes: readonly MeasuredNode[]): Promise<Counters> {
  const cpu = { cpuSeconds: cpuSecondsOfAll(nodes), clientCpuSeconds: client.cpuSeconds() }
  const metrics = await Promise.all(nodes.map((node) => node.metrics?.()))
  return {
    ...cpu,
    frames: metrics.reduce((sum, one) => sum + (one?.get('cordillera_peer_frames_sent_total') ?? Number.NaN), 0),
  }
}
