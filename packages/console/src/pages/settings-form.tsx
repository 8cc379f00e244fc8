import { CONSOLE_PLAN_TIMEOUT_MS, formatSetting, readField, settingParser, whyNotReplicaCount } from '@cordillera/base'
import { useEffect, useState } from 'react'
import { queryClient, SLOW_POLL_MS, useMe, usePoll } from '../data/queries.js'
import {
  CHOSEN_PATH,
  SETTINGS_PATH,
  type SettingSchema,
  type SettingSchemas,
  type Settings,
  type SettingValue,
  saveSettings,
} from '../data/settings.js'
import { createStore } from '../data/store.js'
import { plural } from '../model/format.js'
import { Badge, Button } from '../parts/basics.js'
import { ActionDialog, dialog, type Outcome } from '../parts/dialog.js'
import { ForceChoice } from '../parts/force-choice.js'
import { useUnfinished, withdrawNotice } from '../parts/unfinished.js'

const NOTICE_TITLE = 'Settings'

/** Each of these limits the other, so the default of one may not fit the chosen value of the other. */
const PARTNERS: Readonly<Record<string, string>> = {
  rangeSplitBytes: 'rangeMergeBytes',
  rangeMergeBytes: 'rangeSplitBytes',
}

const show = (name: string, value: SettingValue | undefined): string =>
  typeof value === 'number' ? formatSetting(name, value) : `${value}`

/** Quotes text, which may be empty or have spaces. */
const quoted = (value: SettingValue | undefined): SettingValue | undefined =>
  typeof value === 'string' ? `"${value}"` : value

interface Draft {
  readonly text: string
  /** The value that the field showed when the user began to change it. */
  readonly base: SettingValue
}
type Drafts = Readonly<Record<string, Draft>>

/** The changed fields. They outlast the form, which shows them again when the user returns. */
const settingDrafts = createStore<Drafts>({})

/** Keeps what the user has typed since `done` was taken from the store. */
function dropDrafts(done: Readonly<Record<string, Draft | undefined>>): void {
  const left = Object.entries(settingDrafts.get()).filter(([name, draft]) => draft !== done[name])
  settingDrafts.set(Object.fromEntries(left))
  if (left.length === 0) withdrawNotice(NOTICE_TITLE)
}

interface Edit extends Draft {
  readonly name: string
  /** Undefined if the text is malformed or out of bounds. */
  readonly value: SettingValue | undefined
  readonly problem: string | undefined
}

function editOf(name: string, draft: Draft, schema: SettingSchema): Edit {
  const { value, problem } = readField(name, draft.text, settingParser(name, schema))
  return { ...draft, name, value, problem: problem ?? (name === 'replicas' ? whyNotReplicaCount(value) : undefined) }
}

export function SettingsForm({ schemas, settings }: { schemas: SettingSchemas; settings: Settings }) {
  const chosen = usePoll<Settings>(CHOSEN_PATH, { everyMs: SLOW_POLL_MS }).data ?? {}
  const drafts = settingDrafts.use()
  const edits = Object.entries(drafts).map(([name, draft]) => editOf(name, draft, schemas[name]!))
  // A field that was typed back to its old value must not undo another administrator's change.
  const changes = edits.filter(({ name, value, base }) => value !== base && value !== settings[name])
  const problem = changes.find(({ problem }) => problem !== undefined)?.problem
  const discard = (): void => dropDrafts(drafts)
  useUnfinished(() =>
    changes.length === 0 ? undefined : { title: NOTICE_TITLE, reopen: () => location.assign('#/settings'), discard },
  )
  useEffect(() => withdrawNotice(NOTICE_TITLE), [])

  function review(): void {
    const values = Object.fromEntries(changes.map(({ name, value }) => [name, value!]))
    const bases = Object.fromEntries(changes.map(({ name, base }) => [name, base]))
    dialog.set(<SaveDialog bases={{ ...settings, ...bases }} before={settings} changes={values} onSaved={discard} />)
  }
  function askToReset(name: string): void {
    const defaultOf = (name: string): Settings => ({ [name]: schemas[name]!.default })
    const partner = PARTNERS[name]
    dialog.set(
      <SaveDialog
        bases={settings}
        before={settings}
        changes={defaultOf(name)}
        isReset
        offered={partner !== undefined && partner in chosen ? defaultOf(partner) : undefined}
        onSaved={(names) => dropDrafts(Object.fromEntries(names.map((name) => [name, drafts[name]])))}
      />,
    )
  }
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault()
        if (changes.length > 0) review()
      }}
    >
      <ul className="list">
        {Object.entries(schemas).map(([name, schema]) => (
          <Setting
            key={name}
            name={name}
            schema={schema}
            current={settings[name]!}
            edit={edits.find((edit) => edit.name === name)}
            onReset={name in chosen ? () => askToReset(name) : undefined}
          />
        ))}
      </ul>
      {changes.length > 0 && (
        <footer className="card-foot unsaved">
          <span className="grow">{problem ?? plural(changes.length, 'unsaved change')}</span>
          <Button onClick={discard}>Discard</Button>
          <Button type="submit" kind="primary" disabled={problem !== undefined}>
            Review
          </Button>
        </footer>
      )}
    </form>
  )
}

interface SettingProps {
  readonly name: string
  readonly schema: SettingSchema
  readonly current: SettingValue
  readonly edit: Edit | undefined
  /** Given if an administrator has chosen the value. */
  readonly onReset: (() => void) | undefined
}

function Setting({ name, schema, current, edit, onReset }: SettingProps) {
  const { isAdmin } = useMe()
  const { type, description, minimum, maximum } = schema
  const [isFocused, setFocused] = useState(false)
  // Such a field follows the cluster again, but not while its text may be the start of a longer one.
  const isIdle = edit !== undefined && (edit.value === edit.base || edit.value === current) && !isFocused
  useEffect(() => {
    if (isIdle) dropDrafts({ [name]: settingDrafts.get()[name] })
  }, [isIdle, name])
  const change = (text: string): void =>
    settingDrafts.set({ ...settingDrafts.get(), [name]: { text, base: edit?.base ?? current } })
  const control = { id: name, disabled: !isAdmin, 'aria-describedby': `${name}-help` }
  const isChecked = (edit?.value ?? current) === true
  return (
    <li className="setting">
      <div className="grow">
        <label className="mono" htmlFor={name}>
          {name}
        </label>{' '}
        {onReset && <Badge tone="neutral" label="Chosen" />}
        <p id={`${name}-help`} className="muted">
          {description}{' '}
          {minimum !== undefined && (
            <span className={edit !== undefined && edit.value === undefined ? 'toned' : ''} data-tone="critical">
              From {show(name, minimum)} to {show(name, maximum)}.
            </span>
          )}
          {edit && <ChangedMeanwhile name={name} from={edit.base} to={current} />}
        </p>
      </div>
      {onReset && isAdmin && (
        <Button aria-label={`Reset ${name}`} onClick={onReset}>
          Reset
        </Button>
      )}
      {type === 'boolean' ? (
        <input
          {...control}
          className="switch"
          type="checkbox"
          checked={isChecked}
          onChange={() => change(`${!isChecked}`)}
        />
      ) : (
        <input
          {...control}
          className="input"
          aria-invalid={edit?.problem !== undefined}
          value={edit?.text ?? show(name, current)}
          onChange={({ target }) => change(target.value)}
          onFocus={() => setFocused(true)}
          onBlur={() => setFocused(false)}
        />
      )}
    </li>
  )
}

function ChangedMeanwhile({ name, from, to }: { name: string; from: SettingValue; to: SettingValue }) {
  if (from === to) return null
  return (
    <strong className="meanwhile toned" data-tone="warning">
      Changed meanwhile from {show(name, quoted(from))} to {show(name, quoted(to))}.
    </strong>
  )
}

interface SaveDialogProps {
  /** The values from which the user started. */
  readonly bases: Settings
  /** The values at the opening of the dialog. */
  readonly before: Settings
  readonly changes: Settings
  /** The changes are the defaults, which the cluster should follow instead of storing them. */
  readonly isReset?: boolean
  /** A further reset, which the user can add. */
  readonly offered?: Settings | undefined
  onSaved(names: readonly string[]): void
}

function SaveDialog({ bases, isReset = false, offered, onSaved, ...props }: SaveDialogProps) {
  const [before, setBefore] = useState(props.before)
  const [isOfferTaken, setOfferTaken] = useState(false)
  const [isForced, setForced] = useState(false)
  const changes = { ...props.changes, ...(isOfferTaken && offered) }
  const [names, entries] = [Object.keys(changes), Object.entries(changes)]
  const args = entries.map(([name, value]) => (isReset ? name : `${name}=${quoted(value)}`))
  const isPlanned = 'replicas' in changes
  const isOverwriting = names.some((name) => before[name] !== bases[name])
  async function save(): Promise<Outcome | undefined> {
    const patch = isReset ? Object.fromEntries(names.map((name) => [name, null])) : changes
    const options = { force: isForced, timeoutMs: isPlanned ? CONSOLE_PLAN_TIMEOUT_MS : undefined }
    const { state, settings } = await saveSettings(patch, before, options)
    queryClient.setQueryData([SETTINGS_PATH, {}], settings)
    if (state === 'overtaken') {
      setBefore(settings)
      throw new Error('another change came first, so nothing was saved')
    }
    onSaved(names)
    return state === 'saved' ? undefined : { outcome: 'This change is already saved.' }
  }
  return (
    <ActionDialog
      title={`${isReset ? 'Reset' : 'Change'} ${plural(entries.length, 'setting')}`}
      effect={
        changes.replicas === 1
          ? 'Each range keeps only one copy of its data, so a lost disk means lost data. You must force this change.'
          : 'All nodes use the new values at once. Placement may then split, merge or move ranges.'
      }
      command={`settings ${isReset ? 'reset' : 'set'} ${args.join(' ')}${isForced ? ' --force' : ''}`}
      verb={isOverwriting ? 'Overwrite' : 'Save'}
      isDangerous={isOverwriting}
      run={save}
    >
      <dl className="pairs flush">
        {entries.map(([name, value]) => (
          <div key={name}>
            <dt className="mono">{name}</dt>
            <dd>
              {show(name, quoted(before[name]))} → <strong>{show(name, quoted(value))}</strong>
              <ChangedMeanwhile name={name} from={bases[name]!} to={before[name]!} />
            </dd>
          </div>
        ))}
      </dl>
      {offered && (
        <label className="row">
          <input
            className="switch"
            type="checkbox"
            checked={isOfferTaken}
            onChange={({ target }) => setOfferTaken(target.checked)}
          />
          Also reset {Object.keys(offered).join(', ')}
        </label>
      )}
      {isPlanned && <ForceChoice isForced={isForced} onChange={setForced} />}
    </ActionDialog>
  )
}
