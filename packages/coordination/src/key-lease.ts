import { Buffer } from 'node:buffer'
import { hasCode, ignoreCoded, ignoreMismatch, type Key, NO_BYTES, type Version } from '@cordillera/base'
import { expiryOf } from '@cordillera/ranges'
import { Lease, type LeaseRenewer } from './lease.js'

/** After `expired`, the lease puts the key again. After `taken`, it has let the key go. */
export type OnKeyLost = (reason: 'expired' | 'taken') => void

/** Keeps one of the application's keys alive, until somebody else writes or deletes it. */
export class KeyLease extends Lease {
  readonly #key: Key
  readonly #onEnd: () => void
  #value: Uint8Array = NO_BYTES
  /** 0 while the lease owns no entry. */
  #version: Version = 0
  /** A write after `#version` may have taken effect without an answer. */
  #isInDoubt = false
  #puts = 0
  #onLost: OnKeyLost | undefined
  #hasReportedExpiry = false

  /** `onEnd` runs once the lease owns no entry and has no put pending. */
  constructor(renewer: LeaseRenewer, ttlMs: number, key: Key, onEnd: () => void) {
    super(renewer, ttlMs)
    this.#key = key
    this.#onEnd = onEnd
  }

  put(value: Uint8Array, onLost: OnKeyLost | undefined): Promise<void> {
    this.#puts++
    return this.turns.run(async () => {
      // Only a put that holds up renewals is urgent. A flood of new keys must not delay them.
      const put = () => this.store.put(this.#key, value, { ttlMs: this.ttlMs }, this.#version > 0)
      try {
        await this.#write(put)
        this.#value = value
        this.#onLost = onLost
        this.startRenewing()
      } catch (error) {
        if (hasCode(error, 'OUTCOME_UNKNOWN')) this.#value = value
        throw error
      } finally {
        this.#puts--
        if (this.#version === 0) this.#letGo()
      }
    })
  }

  override onTick(nowMs: number): void {
    // In an outage, no answer would say so.
    if (nowMs - this.sentAtMs >= this.ttlMs) this.#reportExpiry()
    super.onTick(nowMs)
  }

  release(): Promise<void> {
    this.#onLost = undefined
    return this.turns
      .run(async () => {
        try {
          while (this.#version > 0) {
            const deleted = await this.store.delete(this.#key, this.#version).catch(ignoreMismatch)
            if (deleted !== undefined || (await this.#look()) !== 'own') break
          }
        } finally {
          this.#letGo()
        }
      })
      .catch(ignoreCoded)
  }

  protected async renew(): Promise<void> {
    const { store, ttlMs } = this
    let write = () => store.touch(this.#key, ttlMs, this.#version)
    while ((await this.#write(write).catch(ignoreMismatch)) === undefined) {
      const state = await this.#look()
      if (state === 'taken') {
        this.#onLost?.('taken')
        return this.#letGo()
      }
      if (state === 'ended') this.#reportExpiry()
      if (state === 'own') write = () => store.touch(this.#key, ttlMs, this.#version)
      else write = () => store.put(this.#key, this.#value, { ifVersion: 0, ttlMs })
    }
  }

  async #write(write: () => Promise<Version>): Promise<Version> {
    const sentAtMs = this.store.clock.upMs()
    try {
      this.#version = await write()
    } catch (error) {
      this.#isInDoubt ||= hasCode(error, 'OUTCOME_UNKNOWN')
      throw error
    }
    this.#isInDoubt = false
    // A write that took a whole time to live belongs to the same outage.
    if (this.store.clock.upMs() - sentAtMs < this.ttlMs) this.#hasReportedExpiry = false
    this.onWritten(sentAtMs)
    return this.#version
  }

  /** Explains a mismatch. An entry that is gone before its end was deleted on purpose. */
  async #look(): Promise<'own' | 'ended' | 'taken'> {
    const { at, found } = await this.store.get(this.#key)
    if (found === undefined) return at < expiryOf(this.#version, this.ttlMs) ? 'taken' : 'ended'
    const isAlike =
      found.expiresAt === expiryOf(found.version, this.ttlMs) && Buffer.compare(found.value, this.#value) === 0
    if (!this.#isInDoubt || !isAlike) return 'taken'
    this.#version = found.version
    return 'own'
  }

  #reportExpiry(): void {
    if (!this.#hasReportedExpiry) this.#onLost?.('expired')
    this.#hasReportedExpiry = true
  }

  #letGo(): void {
    this.#version = 0
    this.stopRenewing()
    if (this.#puts === 0) this.#onEnd()
  }
}
