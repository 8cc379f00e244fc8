import type { Whoami } from '@cordillera/api'
import { type KeySyntax, tryReadKey } from '@cordillera/base'
import { CornerDownLeft, KeyRound, Layers, type LucideIcon, Search, Server } from 'lucide-react'
import { type KeyboardEvent, useState } from 'react'
import { keysHref } from '../data/keys.js'
import { useMe } from '../data/queries.js'
import type { Cluster } from '../model/cluster.js'
import { capitalize } from '../model/format.js'
import { keyspacesOf } from '../model/range-list.js'
import { mayReadKeys } from '../model/rights.js'
import { DEFAULT_KEYSPACE, indexOfKey, showKeyspace, storedKey } from '../model/spans.js'
import { closeDialog, Modal } from '../parts/dialog.js'
import { menuPagesOf } from './menu-pages.js'

interface Result {
  readonly icon: LucideIcon
  readonly label: string
  readonly note?: string
  readonly href: string
}

/** One digit matches many ranges, which must not push the other results out of view. */
const OF_A_KIND_MAX = 3

function resultsOf(text: string, me: Whoami, cluster: Cluster | undefined): Result[] {
  const { ranges = [], members = [] } = cluster ?? {}
  const words = text.trim().toLowerCase()
  const results: Result[] = menuPagesOf(me)
    .filter(({ label }) => label.toLowerCase().startsWith(words))
    .map(({ page, label, icon }) => ({ icon, label, href: `#/${page}` }))
  if (words === '') return results

  // "7", "r7" and "range 7" all find range 7.
  const [, kind = '', digits] = /^([a-z]*)\s*(\d+)$/.exec(words) ?? []
  const matches = (name: string, id: number): boolean =>
    digits !== undefined && name.startsWith(kind) && `${id}`.startsWith(digits)
  const found = ranges.filter(({ rangeId }) => matches('range', rangeId)).sort((a, b) => a.rangeId - b.rangeId)
  for (const { rangeId, group } of found.slice(0, OF_A_KIND_MAX))
    results.push({ icon: Layers, label: `Range ${rangeId}`, note: group, href: `#/ranges/${rangeId}` })
  for (const { nodeId, httpAddress } of members.filter(({ nodeId }) => matches('node', nodeId)).slice(0, OF_A_KIND_MAX))
    results.push({ icon: Server, label: `Node ${nodeId}`, note: httpAddress, href: `#/nodes/${nodeId}` })

  return [...results, ...keyResultsOf(text, 'escaped', me, ranges), ...keyResultsOf(text, 'tuple', me, ranges)]
}

function keyResultsOf(text: string, syntax: KeySyntax, me: Whoami, ranges: Cluster['ranges']): Result[] {
  const key = tryReadKey(text, syntax)
  if (key === undefined) return []
  const noun = syntax === 'tuple' ? 'tuple' : 'key'
  const params = syntax === 'tuple' ? '&syntax=tuple&tuples=true' : ''
  const results: Result[] = []
  const granted = me.grants.map(({ keyspace }) => ({ name: keyspace, hashed: false }))
  const keyspaces = new Map(
    [...granted, ...keyspacesOf(ranges), DEFAULT_KEYSPACE].map((one) => [showKeyspace(one), one]),
  )
  for (const [note, keyspace] of [...keyspaces].slice(0, OF_A_KIND_MAX)) {
    if (mayReadKeys(me))
      results.push({
        icon: KeyRound,
        label: `${capitalize(noun)} ${text}`,
        note,
        href: keysHref(keyspace, { prefix: key, key }) + params,
      })
    // The range of a hashed key depends on its hash.
    const range = keyspace.hashed ? undefined : ranges[indexOfKey(ranges, storedKey(keyspace, key))]
    if (range)
      results.push({
        icon: Layers,
        label: `Range ${range.rangeId}, which holds this ${noun}`,
        note,
        href: `#/ranges/${range.rangeId}`,
      })
  }
  return results
}

export function SearchDialog({ cluster }: { cluster: Cluster | undefined }) {
  const [text, setText] = useState('')
  const [active, setActive] = useState(0)
  const results = resultsOf(text, useMe(), cluster)
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: results.length - 1 }[event.key]
    if (step !== undefined) setActive((active + step) % Math.max(1, results.length))
    else if (event.key === 'Enter' && results[active] !== undefined) {
      location.assign(results[active].href)
      closeDialog()
    } else return
    event.preventDefault()
  }
  return (
    <Modal label="Search" className="search">
      <label>
        <Search />
        <input
          role="combobox"
          aria-label="Search"
          aria-expanded
          aria-controls="results"
          aria-activedescendant={results.length > 0 ? `result-${active}` : undefined}
          placeholder="Jump to a page, a range, a node or a key"
          value={text}
          onKeyDown={onKeyDown}
          onChange={({ target }) => {
            setText(target.value)
            setActive(0)
          }}
        />
        <kbd>Esc</kbd>
      </label>
      <div id="results" role="listbox" aria-label="Results">
        {results.map(({ icon: Icon, label, note, href }, i) => (
          <a
            key={`${label} ${note}`}
            id={`result-${i}`}
            role="option"
            aria-selected={i === active}
            tabIndex={-1}
            href={href}
            onClick={closeDialog}
            onPointerMove={() => setActive(i)}
          >
            <Icon className="muted" />
            <span className="clip">{label}</span>
            <span className="muted grow clip">{note}</span>
            {i === active && <CornerDownLeft className="muted" />}
          </a>
        ))}
      </div>
    </Modal>
  )
}
