import type { Whoami } from '@cordillera/api'
import { type KeySyntax, needsWholeParts, showKey, tryReadKey, tryShowTuple } from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { Folder, KeyRound, Layers, type LucideIcon } from 'lucide-react'
import { keysHref, readFirstKey, useKeyspaces } from '../data/keys.js'
import { useMe } from '../data/queries.js'
import { type Bytes, fromText } from '../model/bytes.js'
import type { Range } from '../model/cluster.js'
import { capitalize, plural } from '../model/format.js'
import { keyspacesOf } from '../model/range-list.js'
import { isGrantedByParts, readablePrefixes } from '../model/rights.js'
import { DEFAULT_KEYSPACE, indexOfKey, type Keyspace, showKeyspace, sortKeyspaces, storedKey } from '../model/spans.js'

export interface Result {
  readonly icon: LucideIcon
  readonly label: string
  readonly note?: string
  readonly href: string
}

/** One way to read the typed text. */
interface Reading {
  readonly syntax: KeySyntax
  readonly key: Bytes
}

interface Candidate extends Reading {
  readonly keyspace: Keyspace
}

/** A keyspace that has the key itself, or else longer keys that begin with it. */
interface Match extends Candidate {
  readonly isExact: boolean
}

/** A search costs a scan in each keyspace, so it waits for a pause in the typing. */
const TYPING_PAUSE_MS = 150
/** A browser opens six connections to a node, and the polls need some too. */
const CONCURRENT_SCANS = 4

const NOUNS = { escaped: 'key', tuple: 'tuple' } as const

function readingsOf(text: string): Reading[] {
  if (text === '') return []
  // A search changes nothing, so a backslash that begins no escape can stand for itself.
  const plainOf = (text: string): Reading => ({ syntax: 'escaped', key: tryReadKey(text, 'escaped') ?? fromText(text) })
  // A space at either end may be a part of the key, or may have been copied along with it.
  const plain = [...new Set([text, text.trim() || text])].map(plainOf)
  const tuple = tryReadKey(text, 'tuple')
  return tuple ? [...plain, { syntax: 'tuple', key: tuple }] : plain
}

const candidatesOf = (readings: readonly Reading[], keyspaces: readonly Keyspace[]): Candidate[] =>
  keyspaces.flatMap((keyspace) => readings.map((reading) => ({ ...reading, keyspace })))

async function tryMatch(me: Whoami, candidate: Candidate): Promise<Match | undefined> {
  const { keyspace, key, syntax } = candidate
  for (const prefix of readablePrefixes(me, keyspace.name, key)) {
    const wholeParts = isGrantedByParts(me, keyspace.name, prefix) || (syntax === 'tuple' && needsWholeParts(prefix))
    const first = await readFirstKey(keyspace, prefix, wholeParts)
    if (first !== undefined) return { ...candidate, isExact: first === key }
  }
  return undefined
}

/** A keyspace that fails does not hide the matches in the others. */
async function search(me: Whoami, candidates: readonly Candidate[], signal: AbortSignal) {
  await new Promise((resolve) => setTimeout(resolve, TYPING_PAUSE_MS))
  const matches: Match[] = []
  let error: Error | undefined
  for (let at = 0; at < candidates.length && !signal.aborted; at += CONCURRENT_SCANS) {
    const scans = candidates.slice(at, at + CONCURRENT_SCANS).map((candidate) => tryMatch(me, candidate))
    for (const scan of await Promise.allSettled(scans)) {
      if (scan.status === 'rejected') error ??= scan.reason
      else if (scan.value !== undefined) matches.push(scan.value)
    }
  }
  return { matches: matches.sort((a, b) => Number(b.isExact) - Number(a.isExact)), error }
}

function keyResultOf({ keyspace, key, syntax, isExact }: Match): Result {
  const noun = capitalize(NOUNS[syntax])
  const shown = (syntax === 'tuple' && tryShowTuple(key)) || showKey(key)
  const params = syntax === 'tuple' ? '&syntax=tuple&tuples=true' : ''
  return {
    icon: isExact ? KeyRound : Folder,
    label: isExact ? `${noun} ${shown}` : `${noun}s that begin with ${shown}`,
    note: showKeyspace(keyspace),
    href: keysHref(keyspace, { prefix: key, ...(isExact && { key }) }) + params,
  }
}

function rangeResultsOf({ keyspace, key, syntax }: Candidate, ranges: readonly Range[]): Result[] {
  // The range of a hashed key depends on its hash.
  const range = keyspace.hashed ? undefined : ranges[indexOfKey(ranges, storedKey(keyspace, key))]
  if (range === undefined) return []
  const label = `Range ${range.rangeId}, which holds this ${NOUNS[syntax]}`
  return [{ icon: Layers, label, note: showKeyspace(keyspace), href: `#/ranges/${range.rangeId}` }]
}

/** Looks for a key or a prefix in every keyspace that the user may read, and finds its ranges. */
export function useKeyResults(text: string, ranges: readonly Range[]) {
  const me = useMe()
  const { keyspaces, isLoading, error } = useKeyspaces()
  const readings = readingsOf(text)
  const isEnabled = readings.length > 0 && keyspaces.length > 0
  const { data } = useQuery({
    queryKey: ['search', text, keyspaces],
    queryFn: ({ signal }) => search(me, candidatesOf(readings, keyspaces), signal),
    enabled: isEnabled,
    refetchOnWindowFocus: false,
    gcTime: 0,
  })
  const matches = data?.matches ?? []
  // A key has a range even if it does not exist, or if the user may not read it.
  const located =
    matches.length > 0
      ? matches
      : candidatesOf(readingsOf(text.trim()), sortKeyspaces([DEFAULT_KEYSPACE, ...keyspacesOf(ranges)]))
  const isSearching = isEnabled && (isLoading || data === undefined)
  const failure = isEnabled ? (error ?? data?.error) : undefined
  const searched = plural(keyspaces.length, 'keyspace')
  const isMissing = isEnabled && matches.length === 0 && failure === undefined
  return {
    results: [...matches.map(keyResultOf), ...located.flatMap((candidate) => rangeResultsOf(candidate, ranges))],
    hasMatches: matches.length > 0,
    isSearching,
    status: isSearching ? `Searching ${searched}…` : isMissing ? `No key in ${searched} begins with this text.` : '',
    error: failure,
  }
}
