import type { LostRanges, RecoveryOutcome } from '@cordillera/api'
import { duration, type KeySyntax, PAUSE_BOUNDS_MS, readField, tryReadKey } from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { getJson, sendJson } from '../data/http.js'
import { shellKey, shellWord, toBase64url } from '../model/bytes.js'
import { capitalize, plural } from '../model/format.js'
import { ETCD_KEYSPACES } from '../model/rights.js'
import { DEFAULT_KEYSPACE, isReservedName } from '../model/spans.js'
import { Field, Loaded, Notice, Scroll } from '../parts/basics.js'
import { ActionDialog, dialog } from '../parts/dialog.js'
import { REBALANCE_PATH } from '../parts/forecast.js'
import { KeySyntaxChoice } from '../parts/key-syntax-choice.js'
import { ReservedNameNotice } from '../parts/keyspace-field.js'

const RECOVERY_PATH = '/v1/admin/recovery'
/** The most ranges that the API recovers in one request. */
const RECOVERIES_MAX = 100
/** A recovery may take two minutes, and that of the system range comes first. */
const LONG_TIMEOUT_MS = 300_000

function useText(initial = '') {
  const [value, setValue] = useState(initial)
  return {
    className: 'input mono',
    value,
    onChange: (event: { target: { value: string } }) => setValue(event.target.value),
  }
}

export function PauseDialog() {
  const time = useText()
  const { value: durationMs, problem } =
    time.value === '' ? {} : readField('The pause', time.value, duration(PAUSE_BOUNDS_MS))
  const isReady = problem === undefined
  return (
    <ActionDialog
      title="Pause rebalancing"
      effect="No new move, merge or split for load begins. Repairs, drains, decommissions and splits by size go on, and so do moves off a filling disk."
      command={`rebalance pause${durationMs ? ` --for ${durationMs / 1_000}s` : ''}`}
      verb="Pause"
      isReady={isReady}
      run={() => sendJson('POST', `${REBALANCE_PATH}/pause`, { durationMs }).then(() => undefined)}
    >
      <Field label="For how long, such as 30 min or 2 h">
        <input {...time} aria-invalid={!isReady} placeholder="Until it is resumed" />
      </Field>
      {problem && <Notice tone="neutral">{problem}.</Notice>}
    </ActionDialog>
  )
}

export function ResumeDialog() {
  return (
    <ActionDialog
      title="Resume rebalancing"
      effect="Replicas and leaders move again until the nodes are balanced."
      command="rebalance resume"
      verb="Resume"
      run={() => sendJson('POST', `${REBALANCE_PATH}/resume`).then(() => undefined)}
    />
  )
}

interface ScatterDraft {
  readonly lines: string
  readonly prefix: string
  readonly keyspace: string
  readonly syntax: KeySyntax
  readonly error: Error | undefined
}

export const ScatterDialog = () => <ScatterForm />

function ScatterForm({ reopened }: { reopened?: ScatterDraft }) {
  const [lines, prefix] = [useText(reopened?.lines), useText(reopened?.prefix)]
  const keyspace = useText(reopened?.keyspace ?? DEFAULT_KEYSPACE.name)
  const [syntax, setSyntax] = useState(reopened?.syntax ?? 'escaped')
  // The keys of etcd clients are a user's data too, and may need a scatter before an import.
  const isReserved = isReservedName(keyspace.value) && !ETCD_KEYSPACES.includes(keyspace.value)
  const keys = lines.value.split('\n').filter(Boolean)
  const isPrefix = keys.length === 0
  const parsed = (isPrefix ? [prefix.value] : keys).map((text) => tryReadKey(text, syntax))
  const given = parsed.filter((key) => key !== undefined)
  const isReady = given.length === parsed.length
  const words = isReady ? given.map(shellKey) : ['KEY']
  const flags = `--keyspace ${shellWord(keyspace.value)}${isPrefix ? ' --prefix' : ''}`
  async function run() {
    const [opened, encoded] = [dialog.get(), given.map(toBase64url)]
    const body = keys.length > 0 ? { keys: encoded } : { prefix: encoded[0] }
    const params = { keyspace: keyspace.value, encoding: 'base64url' }
    // The driver gives a scatter up unless it is asked for again.
    for (let done = false; !done && dialog.get() === opened;)
      ({ done } = await sendJson<{ done: boolean }>('POST', '/v1/admin/ranges/scatter', body, params, LONG_TIMEOUT_MS))
    return { outcome: 'The ranges are scattered.' }
  }
  function reopen(error: Error | undefined): void {
    const draft = { lines: lines.value, prefix: prefix.value, keyspace: keyspace.value, syntax, error }
    dialog.set(<ScatterForm reopened={draft} />)
  }
  return (
    <ActionDialog
      title="Split and scatter"
      effect="A range starts at each key, and those ranges spread over the nodes. Without keys, the ranges of the prefix spread. Keep this dialog open until it is done."
      command={['range scatter', flags, ...words].join(' ')}
      verb="Scatter"
      isReady={isReady && !isReserved}
      run={run}
      reopen={isPrefix ? undefined : reopen}
      earlierError={reopened?.error}
    >
      <Field label="Keys, one on each line">
        <textarea {...lines} />
      </Field>
      <div className="row">
        <Field label="Or a prefix">
          <input {...prefix} disabled={keys.length > 0} placeholder="The whole keyspace" />
        </Field>
        <Field label="Keyspace">
          <input {...keyspace} aria-invalid={isReserved} required />
        </Field>
      </div>
      {isReserved && <ReservedNameNotice />}
      <KeySyntaxChoice syntax={syntax} isValid={isReady} onChange={setSyntax} />
    </ActionDialog>
  )
}

export function RecoverDialog() {
  // The list is never refreshed, so the user confirms exactly the fingerprints that are sent.
  const queryFn = () => getJson<LostRanges>(RECOVERY_PATH, {}, LONG_TIMEOUT_MS)
  const query = useQuery({ queryKey: [RECOVERY_PATH], queryFn, staleTime: 'static', gcTime: 0 })
  const listed =
    query.data?.ranges.flatMap(({ rangeId, fingerprint }) => (fingerprint ? { rangeId, fingerprint } : [])) ?? []
  const typed = useText()
  async function run() {
    const left: RecoveryOutcome[] = []
    for (let i = 0; i < listed.length; i += RECOVERIES_MAX) {
      const body = { acceptDataLoss: true, ranges: listed.slice(i, i + RECOVERIES_MAX) }
      const { ranges } = await sendJson<{ ranges: RecoveryOutcome[] }>('POST', RECOVERY_PATH, body, {}, LONG_TIMEOUT_MS)
      left.push(...ranges.filter(({ state }) => state !== 'done'))
    }
    if (left[0] === undefined) return { outcome: `Recovered ${plural(listed.length, 'range')}.` }
    const example = `range ${left[0].rangeId}: ${left[0].detail}`
    throw new Error(`${left.length} of ${listed.length} are not recovered (${example}). Open this dialog again`)
  }
  return (
    <ActionDialog
      title="Recover ranges without a majority"
      effect="Each range continues from its best surviving replica. Acknowledged writes may be lost, and this cannot be undone. Do it only if the silent nodes are gone for good."
      command="range recover --all --unsafe"
      verb="Recover"
      isDangerous
      isReady={listed.length > 0 && typed.value.trim() === `${listed.length}`}
      run={run}
    >
      <Loaded query={query}>
        {({ ranges, gaps, warning }) => (
          <>
            <Scroll label="What may be lost" className="losses">
              {ranges.map(({ rangeId, fingerprint, detail, undecided }) => (
                <p key={rangeId}>
                  {!fingerprint && <strong>{undecided ? 'Not known yet' : 'Not recoverable'}: </strong>}
                  {capitalize(detail)}
                </p>
              ))}
            </Scroll>
            {warning !== undefined && <Notice tone="warning">{warning}</Notice>}
            {gaps > 0 && <Notice tone="warning">Some keys belong to no range that a reachable node knows.</Notice>}
            <Field label={`Type the number of recoverable ranges, ${listed.length}, to confirm`}>
              <input {...typed} inputMode="numeric" />
            </Field>
          </>
        )}
      </Loaded>
    </ActionDialog>
  )
}
