import type { Whoami } from '@cordillera/api'
import { CornerDownLeft, Layers, Search, Server } from 'lucide-react'
import { type KeyboardEvent, useEffect, useRef, useState } from 'react'
import { queryClient, useMe } from '../data/queries.js'
import type { Cluster } from '../model/cluster.js'
import { Failure } from '../parts/basics.js'
import { closeDialog, Modal } from '../parts/dialog.js'
import { type Result, useKeyResults } from './key-search.js'
import { menuPagesOf } from './menu-pages.js'

/** One digit matches many ranges, which must not push the other results out of view. */
const OF_A_KIND_MAX = 3

function placesOf(text: string, me: Whoami, cluster: Cluster | undefined): Result[] {
  const { ranges = [], nodes = [] } = cluster ?? {}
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
  for (const { nodeId, httpAddress } of nodes.filter(({ nodeId }) => matches('node', nodeId)).slice(0, OF_A_KIND_MAX))
    results.push({ icon: Server, label: `Node ${nodeId}`, note: httpAddress, href: `#/nodes/${nodeId}` })
  return results
}

/** Reads a text such as "range 7", and says whether the cluster has that range or node. */
function tryNamedPlace(text: string, cluster: Cluster | undefined): { name: string; exists: boolean } | undefined {
  const [, kind, digits] = /^(range|node)\s*(\d+)$/.exec(text.trim().toLowerCase()) ?? []
  if (kind === undefined || cluster === undefined) return undefined
  const ids =
    kind === 'range' ? cluster.ranges.map(({ rangeId }) => rangeId) : cluster.nodes.map(({ nodeId }) => nodeId)
  return { name: `${kind} ${digits}`, exists: ids.includes(Number(digits)) }
}

function onChosen(): void {
  closeDialog()
  // The result may be the key that is on the screen already.
  void queryClient.invalidateQueries({ queryKey: ['keys'] })
}

export function SearchDialog({ cluster }: { cluster: Cluster | undefined }) {
  const [text, setText] = useState('')
  const [active, setActive] = useState(0)
  const [isEntered, setEntered] = useState(false)
  const places = placesOf(text, useMe(), cluster)
  const keys = useKeyResults(text, cluster?.ranges ?? [])
  const named = tryNamedPlace(text, cluster)
  // "range 999" means a key only if there is one. Its range would pass for the one that was asked for.
  const isPlaceOnly = named !== undefined && !keys.hasMatches
  const results = isPlaceOnly ? places : [...places, ...keys.results]
  // Enter waits for the keys, because they will come before the ranges that hold them.
  const isWaiting = keys.isSearching && active >= places.length
  const href = results[active]?.href
  useEffect(() => {
    if (!isEntered || isWaiting) return
    setEntered(false)
    if (href === undefined) return
    location.assign(href)
    onChosen()
  }, [isEntered, isWaiting, href])
  const list = useRef<HTMLDivElement>(null)
  useEffect(() => {
    list.current!.children[active]?.scrollIntoView({ block: 'nearest' })
  }, [active])
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: results.length - 1 }[event.key]
    if (step !== undefined) setActive((active + step) % Math.max(1, results.length))
    else if (event.key === 'Enter') setEntered(true)
    else return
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
            setEntered(false)
          }}
        />
        <kbd>Esc</kbd>
      </label>
      <div ref={list} id="results" role="listbox" aria-label="Results">
        {results.map(({ icon: Icon, label, note, href }, i) => (
          <a
            key={`${label} ${note} ${href}`}
            id={`result-${i}`}
            role="option"
            aria-selected={i === active}
            tabIndex={-1}
            href={href}
            onClick={onChosen}
            onPointerMove={() => setActive(i)}
          >
            <Icon className="muted" />
            <span className="clip">{label}</span>
            <span className="muted grow clip">{note}</span>
            {i === active && <CornerDownLeft className="muted" />}
          </a>
        ))}
      </div>
      <p className="muted" role="status">
        {named?.exists === false && `There is no ${named.name}. `}
        {!isPlaceOnly && keys.status}
      </p>
      {keys.error && <Failure error={keys.error} tone="warning" />}
    </Modal>
  )
}
