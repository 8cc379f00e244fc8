import { type KeySyntax, tryReadKey } from '@cordillera/base'
import { useState } from 'react'
import { sendJson } from '../data/http.js'
import { useKeyspaces } from '../data/keys.js'
import { shellKey, shellWord, toBase64url } from '../model/bytes.js'
import type { Cluster, Range } from '../model/cluster.js'
import { formatBytes } from '../model/format.js'
import { DEFAULT_KEYSPACE, keyspaceSpan, overlaps, tryKeyspaceOf, tryMainKeyspaceOf } from '../model/spans.js'
import { Field } from '../parts/basics.js'
import { ActionDialog } from '../parts/dialog.js'
import { KeySyntaxChoice } from '../parts/key-syntax-choice.js'
import { KeyspaceField } from '../parts/keyspace-field.js'

const UNDO_NOTE = 'Placement may undo this within seconds, unless rebalancing is paused.'

const pathOf = ({ rangeId }: Range, action: string): string => `/v1/admin/ranges/${rangeId}/${action}`

export function SplitDialog({ range }: { range: Range }) {
  const { rangeId, version } = range
  const known = [...useKeyspaces().keyspaces, tryKeyspaceOf(range) ?? DEFAULT_KEYSPACE]
  const [text, setText] = useState('')
  const [keyspace, setKeyspace] = useState(tryMainKeyspaceOf(range) ?? DEFAULT_KEYSPACE)
  const [syntax, setSyntax] = useState<KeySyntax>('escaped')
  // Only an empty field means the middle, and not the tuple `[]`.
  const parsed = text === '' ? '' : tryReadKey(text, syntax) || undefined
  const [key, { name, hashed }] = [parsed ?? '', keyspace]
  const flags = key === '' ? '' : ` --key ${shellKey(key)} --keyspace ${shellWord(name)}${hashed ? ' --hashed' : ''}`
  return (
    <ActionDialog
      title={`Split range ${rangeId}`}
      effect="The range becomes two Raft groups on the same nodes. No data is copied."
      command={`range split ${rangeId}${flags} --at-version ${version}`}
      verb="Split"
      isReady={parsed !== undefined}
      run={() =>
        key === ''
          ? sendJson('POST', pathOf(range, 'split'), { version })
          : sendJson(
              'POST',
              pathOf(range, 'split'),
              { version, key: toBase64url(key) },
              { keyspace: name, hashed, encoding: 'base64url' },
            )
      }
    >
      <div className="row">
        <Field label="First key on the right">
          <input
            className="input mono"
            placeholder="In the middle"
            value={text}
            onChange={({ target }) => setText(target.value)}
          />
        </Field>
        <KeyspaceField
          label="Keyspace of that key"
          choices={known.filter((one) => overlaps(range, keyspaceSpan(one)))}
          mayNameAnother
          disabled={key === ''}
          value={keyspace}
          onChange={setKeyspace}
        />
      </div>
      <KeySyntaxChoice syntax={syntax} isValid={parsed !== undefined} onChange={setSyntax} />
    </ActionDialog>
  )
}

export function MergeDialog({ range, right }: { range: Range; right: Range }) {
  const { rangeId, version } = range
  return (
    <ActionDialog
      title={`Merge range ${rangeId}`}
      effect={`It takes over the keys of its right neighbour, range ${right.rangeId}. Their sizes are ${formatBytes(range.bytes)} and ${formatBytes(right.bytes)}. Requests to the neighbour wait briefly.`}
      command={`range merge ${rangeId} --at-version ${version} --right-version ${right.version}`}
      verb="Merge"
      run={() => sendJson('POST', pathOf(range, 'merge'), { version, rightVersion: right.version })}
    />
  )
}

/** The cluster refuses to give work to a node that is draining or leaving. */
const liveNodesOf = ({ members }: Cluster): number[] =>
  members.filter(({ state, isSilent }) => state === 'live' && !isSilent).map(({ nodeId }) => nodeId)

export function TransferDialog({ range, cluster }: { range: Range; cluster: Cluster }) {
  const followers = liveNodesOf(cluster).filter((id) =>
    range.replicas.some(({ nodeId, role }) => nodeId === id && role === 'follower'),
  )
  const [node, setNode] = useState(followers[0])
  return (
    <ActionDialog
      title={`Transfer the lead of range ${range.rangeId}`}
      effect={`A follower becomes the leader. No data is copied. ${UNDO_NOTE}`}
      command={`range transfer-leader ${range.rangeId} --to ${node ?? 'NODE'}`}
      verb="Transfer"
      isReady={node !== undefined}
      run={() => sendJson('POST', pathOf(range, 'transfer-leader'), { node })}
    >
      <NodeField
        label="New leader"
        ids={followers}
        value={node}
        onChange={setNode}
        none="No follower is on a live node"
      />
    </ActionDialog>
  )
}

export function MoveDialog({ range, cluster }: { range: Range; cluster: Cluster }) {
  const holders = range.replicas.map(({ nodeId }) => nodeId)
  const targets = liveNodesOf(cluster).filter((id) => !holders.includes(id))
  const [remove, setRemove] = useState(range.replicas.find(({ role }) => role === 'silent')?.nodeId ?? holders[0])
  const [add, setAdd] = useState(targets[0])
  return (
    <ActionDialog
      title={`Move a replica of range ${range.rangeId}`}
      effect={`The new node receives a copy and catches up. Only then is the old replica removed, so the range stays available. ${UNDO_NOTE}`}
      command={`range move ${range.rangeId} --from ${remove} --to ${add ?? 'NODE'}`}
      verb="Move"
      isReady={add !== undefined}
      run={() => sendJson('POST', pathOf(range, 'replicas'), { add, remove })}
    >
      <div className="row">
        <NodeField label="From" ids={holders} value={remove} onChange={setRemove} none="No replica" />
        <NodeField label="To" ids={targets} value={add} onChange={setAdd} none="Every live node has a replica" />
      </div>
    </ActionDialog>
  )
}

function NodeField(props: {
  label: string
  ids: readonly number[]
  value: number | undefined
  /** Says why there is no node to choose. */
  none: string
  onChange(id: number): void
}) {
  return (
    <Field label={props.label}>
      <select
        className="input"
        disabled={props.ids.length === 0}
        value={props.value}
        onChange={({ target }) => props.onChange(Number(target.value))}
      >
        {props.ids.length === 0 && <option>{props.none}</option>}
        {props.ids.map((id) => (
          <option key={id} value={id}>
            Node {id}
          </option>
        ))}
      </select>
    </Field>
  )
}
