import type { AccessInfo, UpgradeInfo } from '@cordillera/api'
import {
  CONSOLE_PLAN_TIMEOUT_MS,
  formatSetting,
  readField,
  settingParser,
  showKey,
  whyNotReplicaCount,
} from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { LockOpen } from 'lucide-react'
import { useEffect, useState } from 'react'
import { getJson, sendJson } from '../data/http.js'
import { queryClient, SLOW_POLL_MS, useMe, usePoll } from '../data/queries.js'
import { createStore } from '../data/store.js'
import { formatDate, plural } from '../model/format.js'
import { prefixOf } from '../model/rights.js'
import { Badge, Button, Card, Command, Empty, Loaded, PageHead } from '../parts/basics.js'
import { Advice, IdLink } from '../parts/cluster-parts.js'
import { ActionDialog, dialog } from '../parts/dialog.js'
import { ForceChoice } from '../parts/force-choice.js'
import { useUnfinished } from '../parts/unfinished.js'

const PATH = '/v1/admin/settings'
const CHOSEN_PATH = `${PATH}/chosen`

type Value = number | boolean | string
type Settings = Readonly<Record<string, Value>>

interface SettingSchema {
  readonly type: 'boolean' | 'integer' | 'number' | 'string'
  readonly description: string
  readonly default: Value
  readonly minimum?: number
  readonly maximum?: number
}
type Schemas = Readonly<Record<string, SettingSchema>>

/** The form comes from the OpenAPI document, so a new setting needs no change here. */
async function fetchSchemas(): Promise<Schemas> {
  type Schema = { $ref?: string; properties: Schemas }
  type Operation = { responses: Record<number, { content: Record<string, { schema: Schema }> }> }
  type OpenApi = { paths: Record<string, { get: Operation }>; components: { schemas: Record<string, Schema> } }
  const { paths, components } = await getJson<OpenApi>('/v1/openapi.json')
  const { schema } = paths[PATH]!.get.responses[200]!.content['application/json']!
  return (components.schemas[schema.$ref?.split('/').pop() ?? ''] ?? schema).properties
}

export function SettingsPage() {
  const schemas = useQuery({ queryKey: ['schemas'], queryFn: fetchSchemas, staleTime: 'static' })
  const settings = usePoll<Settings>(PATH, { everyMs: SLOW_POLL_MS })
  return (
    <>
      <PageHead title="Settings" lead="They apply to the whole cluster, without a restart." />
      <div className="settings">
        <Card title="Cluster settings">
          <Loaded query={schemas}>
            {(schemas) => (
              <Loaded query={settings}>{(settings) => <Form schemas={schemas} settings={settings} />}</Loaded>
            )}
          </Loaded>
        </Card>
        <div className="stack">
          <Upgrade />
          {useMe().isAdmin && <Access />}
        </div>
      </div>
    </>
  )
}

const show = (name: string, value: Value | undefined): string =>
  typeof value === 'number' ? formatSetting(name, value) : `${value}`

/** Quotes text, which may be empty or have spaces. */
const quoted = (value: Value | undefined): Value | undefined => (typeof value === 'string' ? `"${value}"` : value)

/** The changed fields. They are kept outside the form, so that a notice can bring them back. */
const settingDrafts = createStore<Readonly<Record<string, string | boolean>>>({})

function Form({ schemas, settings }: { schemas: Schemas; settings: Settings }) {
  const { isAdmin } = useMe()
  const chosen = usePoll<Settings>(CHOSEN_PATH, { everyMs: SLOW_POLL_MS }).data ?? {}
  const [drafts, setDrafts] = [settingDrafts.use(), settingDrafts.set]
  const fields = Object.entries(drafts).map(([name, draft]) => ({
    name,
    ...readField(name, `${draft}`, settingParser(name, schemas[name]!)),
  }))
  const changes = fields.filter(({ name, value }) => value !== settings[name]).map(({ name, value }) => [name, value])
  const problems = fields.flatMap(({ name, value, problem }) => {
    const reason = problem ?? (name === 'replicas' ? whyNotReplicaCount(value) : undefined)
    return reason === undefined ? [] : { name, reason }
  })
  const invalid = problems.map(({ name }) => name)
  function reopen(): void {
    setDrafts(drafts)
    location.assign('#/settings')
  }
  useUnfinished(() => (changes.length === 0 ? undefined : { title: 'Settings', reopen }))
  useEffect(() => () => settingDrafts.set({}), [])
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault()
        dialog.set(<SaveDialog before={settings} changes={Object.fromEntries(changes)} onSaved={() => setDrafts({})} />)
      }}
    >
      <ul className="list">
        {Object.entries(schemas).map(([name, { type, description, minimum, maximum, default: byDefault }]) => {
          const control = { id: name, disabled: !isAdmin, 'aria-describedby': `${name}-help` }
          const edit = (draft: string | boolean) => setDrafts({ ...drafts, [name]: draft })
          const isChecked = (drafts[name] ?? settings[name]) === true
          const askToReset = () => {
            const onSaved = () => setDrafts(Object.fromEntries(Object.entries(drafts).filter(([one]) => one !== name)))
            dialog.set(<SaveDialog before={settings} changes={{ [name]: byDefault }} isReset onSaved={onSaved} />)
          }
          return (
            <li key={name} className="setting">
              <div className="grow">
                <label className="mono" htmlFor={name}>
                  {name}
                </label>{' '}
                {name in chosen && <Badge tone="neutral" label="Chosen" />}
                <p id={`${name}-help`} className="muted">
                  {description}{' '}
                  {minimum !== undefined && (
                    <span className={invalid.includes(name) ? 'toned' : ''} data-tone="critical">
                      From {show(name, minimum)} to {show(name, maximum)}.
                    </span>
                  )}
                </p>
              </div>
              {name in chosen && isAdmin && (
                <Button aria-label={`Reset ${name}`} onClick={askToReset}>
                  Reset
                </Button>
              )}
              {type === 'boolean' ? (
                <input
                  {...control}
                  className="switch"
                  type="checkbox"
                  checked={isChecked}
                  onChange={() => edit(!isChecked)}
                />
              ) : (
                <input
                  {...control}
                  className="input"
                  aria-invalid={invalid.includes(name)}
                  value={`${drafts[name] ?? show(name, settings[name])}`}
                  onChange={({ target }) => edit(target.value)}
                />
              )}
            </li>
          )
        })}
      </ul>
      {changes.length > 0 && (
        <footer className="card-foot unsaved">
          <span className="grow">{problems[0]?.reason ?? plural(changes.length, 'unsaved change')}</span>
          <Button onClick={() => setDrafts({})}>Discard</Button>
          <Button type="submit" kind="primary" disabled={invalid.length > 0}>
            Review
          </Button>
        </footer>
      )}
    </form>
  )
}

interface SaveDialogProps {
  readonly before: Settings
  readonly changes: Settings
  /** The changes are the defaults, which the cluster should follow instead of storing them. */
  readonly isReset?: boolean
  onSaved(): void
}

function SaveDialog({ before, changes, isReset = false, onSaved }: SaveDialogProps) {
  const entries = Object.entries(changes)
  const patch = isReset ? Object.fromEntries(entries.map(([name]) => [name, null])) : changes
  const args = entries.map(([name, value]) => (isReset ? name : `${name}=${quoted(value)}`))
  const [isForced, setForced] = useState(false)
  const isPlanned = 'replicas' in changes
  return (
    <ActionDialog
      title={`${isReset ? 'Reset' : 'Change'} ${plural(entries.length, 'setting')}`}
      effect={
        changes.replicas === 1
          ? 'Each range keeps only one copy of its data, so a lost disk means lost data. You must force this change.'
          : 'All nodes use the new values at once. Placement may then split, merge or move ranges.'
      }
      command={`settings ${isReset ? 'reset' : 'set'} ${args.join(' ')}${isForced ? ' --force' : ''}`}
      verb="Save"
      run={async () => {
        const params = isForced ? { force: 'true' } : {}
        const saved = await sendJson('PUT', PATH, patch, params, isPlanned ? CONSOLE_PLAN_TIMEOUT_MS : undefined)
        queryClient.setQueryData([PATH, {}], saved)
        void queryClient.invalidateQueries({ queryKey: [CHOSEN_PATH] })
        onSaved()
        return undefined
      }}
    >
      <dl className="pairs flush">
        {entries.map(([name, value]) => (
          <div key={name}>
            <dt className="mono">{name}</dt>
            <dd>
              {show(name, quoted(before[name]))} → <strong>{show(name, quoted(value))}</strong>
            </dd>
          </div>
        ))}
      </dl>
      {isPlanned && <ForceChoice isForced={isForced} onChange={setForced} />}
    </ActionDialog>
  )
}

function Upgrade() {
  return (
    <Card title="Upgrade">
      <Loaded query={usePoll<UpgradeInfo>('/v1/admin/upgrade', { everyMs: SLOW_POLL_MS })}>
        {({ release, protocol, next, held, finalizesAt, waitingFor, nodes }) => (
          <>
            <div className="card-body stack">
              <p className="muted">
                Release {release}, protocol {protocol}.{' '}
                {next === null
                  ? 'Nothing is waiting to be finalized.'
                  : `Finalizing brings protocol ${next}, with no way back.`}
                {held && ' Upgrades are held.'}
                {finalizesAt !== null && ` It happens by itself at ${formatDate(Date.parse(finalizesAt))}.`}
              </p>
              {waitingFor.map((step) => (
                <p key={step}>
                  <Advice text={step} />
                </p>
              ))}
              {next !== null && <Command text="cordillera upgrade finalize" />}
            </div>
            <ul className="list">
              {nodes.map(({ nodeId, release, running, canStop }) => (
                <li key={nodeId}>
                  <IdLink kind="node" id={nodeId} label={`Node ${nodeId}`} />
                  <span className="grow muted">{release}</span>
                  <Badge
                    tone={running ? 'neutral' : 'critical'}
                    label={running ? (canStop ? 'Can stop' : 'Needed now') : 'Down'}
                  />
                </li>
              ))}
            </ul>
          </>
        )}
      </Loaded>
    </Card>
  )
}

function Access() {
  return (
    <Card title="Users and roles">
      <Loaded query={usePoll<AccessInfo>('/v1/admin/access', { everyMs: SLOW_POLL_MS })}>
        {({ enforced, users, roles }) => (
          <>
            {!enforced && (
              <Empty icon={LockOpen} title="Nobody needs to log in">
                Without TLS, everybody who reaches a node may do everything. Start the nodes with <code>--tls-dir</code>{' '}
                to require logins.
              </Empty>
            )}
            <ul className="list">
              {users.map(({ name, roles, tokens }) => (
                <li key={`user ${name}`}>
                  <div className="grow">
                    {name}
                    <p className="muted">User with {plural(tokens.length, 'token')}</p>
                  </div>
                  <span className="row">
                    {roles.map((role) => (
                      <Badge key={role} tone="neutral" label={role} />
                    ))}
                  </span>
                </li>
              ))}
              {roles.map(({ name, grants }) => (
                <li key={`role ${name}`}>
                  <div className="grow">
                    {name}
                    {grants.map((grant) => (
                      <p key={`${grant.keyspace} ${prefixOf(grant)}`} className="muted">
                        Role that may {grant.access}{' '}
                        <code>
                          {grant.keyspace} › {showKey(prefixOf(grant))}…
                        </code>{' '}
                        {grant.wholeParts && '(whole parts)'}
                      </p>
                    ))}
                  </div>
                </li>
              ))}
            </ul>
            <p className="card-foot">
              <span>
                Change them with <code>cordillera user</code> and <code>cordillera role</code>.
              </span>
            </p>
          </>
        )}
      </Loaded>
    </Card>
  )
}
