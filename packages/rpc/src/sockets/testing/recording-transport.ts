import { type Incarnation, type LogFields, type Logger, type NodeId, SeededRandom } from '@cordillera/base'
import type { TransportHandlers } from '../../transport.js'
import { formatAddress } from '../address.js'
import type { WebSocketTransportOptions } from '../options.js'
import { WebSocketTransport } from '../web-socket-transport.js'
import { RealClock } from './real-clock.js'

/** A transport that records its events, frames and log lines. */
export class RecordingTransport {
  readonly transport: WebSocketTransport
  readonly nodeId: NodeId
  readonly events: string[] = []
  readonly frames: Buffer[] = []
  readonly lines: { level: string; event: string; fields: LogFields }[] = []
  onOneShot: (body: Uint8Array) => Promise<Uint8Array> = async (body) => body
  nextHop = (node: NodeId): NodeId | undefined => (this.up.has(node) ? node : undefined)
  readonly up = new Set<NodeId>()
  readonly violations: string[] = []

  private constructor(nodeId: NodeId, options: Partial<WebSocketTransportOptions>) {
    this.nodeId = nodeId
    this.transport = new WebSocketTransport({
      listen: { host: '127.0.0.1', port: 0 },
      clock: new RealClock(),
      random: new SeededRandom(nodeId),
      logger: this.#logger(),
      ...options,
    })
  }

  static async start(nodeId: NodeId, options: Partial<WebSocketTransportOptions> = {}): Promise<RecordingTransport> {
    const member = new RecordingTransport(nodeId, options)
    await member.transport.start(member.#handlers())
    return member
  }

  identify(incarnation: Incarnation = 1, clusterId = 'cluster-a'): this {
    this.transport.identify({ clusterId, nodeId: this.nodeId, incarnation })
    return this
  }

  get address(): string {
    return formatAddress(this.transport.address!)
  }

  knows(...others: readonly RecordingTransport[]): void {
    this.transport.setPeers(new Map(others.map((other) => [other.nodeId, other.address])))
  }

  warned(event: string): readonly LogFields[] {
    return this.lines.filter((line) => line.event === event && line.level === 'warn').map(({ fields }) => fields)
  }

  #handlers(): TransportHandlers {
    return {
      onUp: (peer, incarnation) => {
        if (this.up.has(peer)) this.violations.push(`node ${peer} is up twice`)
        this.up.add(peer)
        this.events.push(`up ${peer}/${incarnation}`)
      },
      onDown: (peer) => {
        if (!this.up.delete(peer)) this.violations.push(`node ${peer} is down twice`)
        this.events.push(`down ${peer}`)
      },
      onRefused: (peer) => this.events.push(`refused ${peer}`),
      onFrame: (from, frame) => {
        if (!this.up.has(from)) this.violations.push(`frame from node ${from}, which is not up`)
        this.frames.push(frame as Buffer)
      },
      nextHop: (node) => this.nextHop(node),
      onOneShot: (body) => this.onOneShot(body),
    }
  }

  #logger(): Logger {
    const at =
      (level: string) =>
      (event: string, fields: LogFields = {}): void => {
        this.lines.push({ level, event, fields })
      }
    return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  }
}

/** Leaves room for the checksum. */
export function frameOf(text: string): Buffer {
  return Buffer.concat([Buffer.alloc(4), Buffer.from(text)])
}

export function textOf(frame: Uint8Array): string {
  return Buffer.from(frame.subarray(4)).toString()
}
