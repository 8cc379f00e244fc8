import type { AccessInfo, UpgradeInfo } from '@cordillera/api'
import { showKey } from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { LockOpen } from 'lucide-react'
import { SLOW_POLL_MS, useMe, usePoll } from '../data/queries.js'
import { fetchSchemas, SETTINGS_PATH, type Settings } from '../data/settings.js'
import { formatDate, plural } from '../model/format.js'
import { prefixOf } from '../model/rights.js'
import { Badge, Card, Command, Empty, Loaded, PageHead } from '../parts/basics.js'
import { Advice, IdLink } from '../parts/cluster-parts.js'
import { SettingsForm } from './settings-form.js'

export function SettingsPage() {
  const schemas = useQuery({ queryKey: ['schemas'], queryFn: fetchSchemas, staleTime: 'static' })
  const settings = usePoll<Settings>(SETTINGS_PATH, { everyMs: SLOW_POLL_MS })
  return (
    <>
      <PageHead title="Settings" lead="They apply to the whole cluster, without a restart." />
      <div className="settings">
        <Card title="Cluster settings">
          <Loaded query={schemas}>
            {(schemas) => (
              <Loaded query={settings}>{(settings) => <SettingsForm schemas={schemas} settings={settings} />}</Loaded>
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
