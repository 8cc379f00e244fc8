import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect } from 'vitest'
import { LocalCluster, type NodeProcess } from '../../tools/local-cluster.ts'
import { get, put } from './http-client.ts'
import { INITIAL_RANGES } from './range-keys.ts'

/** A node that several tests attack. After each, it must still serve and hold no stray keys. */
export class NodeUnderAttack {
  readonly #directory = mkdtempSync(join(tmpdir(), 'cordillera-test-'))
  #cluster: LocalCluster | undefined
  #pid = 0

  get process(): NodeProcess {
    return this.#cluster!.nodes[0]!
  }

  get url(): string {
    return this.process.url
  }

  async start(): Promise<void> {
    this.#cluster = await LocalCluster.create({ directory: this.#directory, nodes: 1, initialRanges: INITIAL_RANGES })
    await this.#cluster.start()
    this.#pid = this.process.pid
  }

  async close(): Promise<void> {
    await this.#cluster?.close()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async expectUnharmed(): Promise<void> {
    expect(this.process.isRunning && this.process.pid).toBe(this.#pid)
    await put(this.url, 'alive', 'yes')
    expect(await get(this.url, 'alive')).toBe('yes')
    const { entries } = await this.process.json('/v1/kv?prefix=&limit=10000')
    expect(entries.map(({ key }) => key)).toEqual(['alive'])
  }
}
