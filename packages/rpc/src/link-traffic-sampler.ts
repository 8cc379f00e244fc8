/** A link's traffic since the previous sample. */
export interface LinkSample {
  /** Sent and received. */
  bytes: number
  /** The quickest and the slowest ping. Infinity and 0 without a pong. */
  leastMs: number
  mostMs: number
  /** From the latest pong, which may be older than the sample. See `PeerLinks.setLag`. */
  peerLagMs: number
}

/** A larger frame needs a packet of the full size. */
export const MTU_BYTES = 1_500

/** Collects evidence about the network path of one link, for diagnosis only. */
export class LinkTrafficSampler {
  /** `sent` means that no pong has confirmed any frame above the MTU. */
  largeFrames: 'none' | 'sent' | 'delivered' = 'none'
  peerLagMs = 0
  #sample = emptySample()
  #newestPing = 0
  #pingBeforeLargeFrame = 0

  onPing(sequence: number): void {
    this.#newestPing = sequence
  }

  /** `tookMs` is undefined if the ping was too old to be timed. */
  onPong(sequence: number, tookMs: number | undefined): void {
    if (this.largeFrames === 'sent' && sequence > this.#pingBeforeLargeFrame) this.largeFrames = 'delivered'
    const sample = this.#sample
    sample.leastMs = Math.min(sample.leastMs, tookMs ?? Number.POSITIVE_INFINITY)
    sample.mostMs = Math.max(sample.mostMs, tookMs ?? Number.POSITIVE_INFINITY)
  }

  onSent(bytes: number): void {
    this.#sample.bytes += bytes
    if (bytes <= MTU_BYTES || this.largeFrames !== 'none') return
    this.largeFrames = 'sent'
    this.#pingBeforeLargeFrame = this.#newestPing
  }

  onReceived(bytes: number): void {
    this.#sample.bytes += bytes
  }

  take(): LinkSample {
    const sample = this.#sample
    this.#sample = emptySample()
    return { ...sample, peerLagMs: this.peerLagMs }
  }
}

function emptySample(): Omit<LinkSample, 'peerLagMs'> {
  return { bytes: 0, leastMs: Number.POSITIVE_INFINITY, mostMs: 0 }
}
