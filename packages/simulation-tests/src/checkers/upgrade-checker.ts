import type { LogFields, Release } from '@cordillera/base'
import { decodeIdentity } from '@cordillera/node'
import { type Entry, entryProtocol } from '@cordillera/raft-core'

interface Process {
  readonly release: Release
  /** The connected processes, by node id. */
  readonly links: Map<unknown, Process | undefined>
}

/**
 * Follows the nodes' logs and Raft logs, and checks the rules of upgrades:
 *
 * - No node decides to finalize while it is connected to a release that cannot follow.
 * - No node stores an entry that is newer than its identity file says.
 */
export class UpgradeChecker {
  readonly violations: string[] = []
  /** From now on, the cluster and its directories may refuse the older release. */
  isFinalizing = false
  readonly #oldRelease: Release
  readonly #byAddress = new Map<string, Process>()
  readonly #byIncarnation = new Map<string, Process>()

  constructor(oldRelease: Release) {
    this.#oldRelease = oldRelease
  }

  onEvent(address: string, release: Release, event: string, fields: LogFields = {}): void {
    if (event === 'node-started') {
      const started = { release, links: new Map() }
      this.#byAddress.set(address, started)
      this.#byIncarnation.set(`${fields.nodeId}.${fields.incarnation}`, started)
    }
    const links = this.#byAddress.get(address)?.links
    if (event === 'link-up') links?.set(fields.node, this.#byIncarnation.get(`${fields.node}.${fields.incarnation}`))
    if (event === 'link-down') links?.delete(fields.node)
    if (event !== 'upgrade-finalizing') return
    this.isFinalizing = true
    for (const [node, peer] of links ?? []) {
      if (peer === undefined || peer.release.newest >= Number(fields.protocol)) continue
      this.violations.push(`${address} finalized too early: node ${node} runs ${peer.release.name}`)
    }
  }

  /** `readIdentity` returns the contents of the identity file. */
  onEntries(address: string, entries: readonly Entry[], readIdentity: () => Uint8Array): void {
    const newest = entries.reduce((most, entry) => Math.max(most, entryProtocol(entry)), 0)
    if (newest <= this.#oldRelease.newest) return
    const marked = decodeIdentity(readIdentity()).mark.protocol
    if (newest > marked)
      this.violations.push(`${address} stores an entry of protocol ${newest} in a directory of protocol ${marked}`)
  }
}
