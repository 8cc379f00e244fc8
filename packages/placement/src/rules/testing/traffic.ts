import type { LoadSplit } from '../cluster-state.js'
import { addRates, NO_RATES, type RequestRates } from '../resources.js'

/** A part of the model's key space, which is a line of numbers. Each initial range is 1 long. */
export interface KeyInterval {
  readonly from: number
  readonly to: number
}

export interface RequestMix {
  /** The fraction of the requests that are writes. */
  readonly writeFraction: number
  /** The size of each request's value. */
  readonly valueBytes: number
}

/** Requests that spread evenly over a stretch. One without length is a single hot key. */
export interface Stream extends KeyInterval, RequestMix {
  readonly perSec: number
}

export function ratesOf(perSec: number, { writeFraction, valueBytes }: RequestMix): RequestRates {
  const writesPerSec = perSec * writeFraction
  const readsPerSec = perSec - writesPerSec
  return {
    readsPerSec,
    writesPerSec,
    readBytesPerSec: readsPerSec * valueBytes,
    writeBytesPerSec: writesPerSec * valueBytes,
    // The model's batches are so large that their entries cost nothing.
    entriesPerSec: 0,
  }
}

export function ratesWithin(streams: readonly Stream[], stretch: KeyInterval): RequestRates {
  let rates = NO_RATES
  for (const stream of streams) {
    const perSec = requestsWithin(stream, stretch)
    if (perSec > 0) rates = addRates(rates, ratesOf(perSec, stream))
  }
  return rates
}

/** The verdict that a leader would draw from its samples. */
export function sampleWithin(streams: readonly Stream[], stretch: KeyInterval): LoadSplit['kind'] {
  const hotKeys = streams.filter(({ from, to }) => from === to)
  return totalWithin(hotKeys, stretch) > totalWithin(streams, stretch) / 2 ? 'one-hot-key' : 'key'
}

/** The point that has this fraction of the stretch's requests before it. */
export function cutWithin(streams: readonly Stream[], { from, to }: KeyInterval, fraction: number): number {
  const wanted = fraction * totalWithin(streams, { from, to })
  if (wanted === 0) return from + fraction * (to - from)
  let [low, high] = [from, to]
  for (let halvings = 0; halvings < 30; halvings++) {
    const middle = (low + high) / 2
    if (totalWithin(streams, { from, to: middle }) < wanted) low = middle
    else high = middle
  }
  return low
}

function totalWithin(streams: readonly Stream[], stretch: KeyInterval): number {
  return streams.reduce((sum, stream) => sum + requestsWithin(stream, stretch), 0)
}

function requestsWithin({ from, to, perSec }: Stream, within: KeyInterval): number {
  if (from === to) return within.from <= from && from < within.to ? perSec : 0
  return (perSec * Math.max(0, Math.min(to, within.to) - Math.max(from, within.from))) / (to - from)
}
