import type { Diagnosis } from '@cordillera/api'
import { LogOut, Moon, Pause, Play, Search, SearchX, Sun } from 'lucide-react'
import { Component, type ReactNode, useEffect, useRef } from 'react'
import { isDark, isPaused, type Route, route, toggleTheme } from '../data/browser.js'
import { isDemo } from '../data/http.js'
import { queryClient, useMe, useOverview, usePoll } from '../data/queries.js'
import { type Cluster, healthTone } from '../model/cluster.js'
import { capitalize, formatClock, formatCount } from '../model/format.js'
import { ActivityPage } from '../pages/activity.js'
import { HeatmapPage } from '../pages/heatmap.js'
import { KeysPage } from '../pages/keys.js'
import { NodePage, NodesPage } from '../pages/nodes.js'
import { OverviewPage } from '../pages/overview.js'
import { RangePage } from '../pages/range.js'
import { RangesPage } from '../pages/ranges.js'
import { RebalancePage } from '../pages/rebalance.js'
import { SettingsPage } from '../pages/settings.js'
import { Age, Brand, Button, Empty, Failure, Loaded, Notice, PageHead } from '../parts/basics.js'
import { ConsoleLink, Findings } from '../parts/cluster-parts.js'
import { closeDialog, dialog } from '../parts/dialog.js'
import { UnfinishedNotices } from '../parts/unfinished.js'
import { DemoBar, useIsDemoStarting } from './demo-bar.js'
import { askToLogOut } from './log-out.js'
import { MENU_PAGES, menuPagesOf } from './menu-pages.js'
import { SearchDialog } from './search.js'

const SEARCH_SHORTCUT = navigator.userAgent.includes('Mac') ? '⌘ K' : 'Ctrl K'
const openSearch = (): void => dialog.set(<SearchDialog cluster={queryClient.getQueryData(['overview'])} />)

/** These pages show the whole finding of an outage. */
const PAGES_WITH_FINDINGS = ['', 'rebalance']

export function Shell() {
  const { isViewer } = useMe()
  const isStarting = useIsDemoStarting()
  const overview = useOverview(!isStarting)
  const { receivedAtMs } = overview
  const [cluster, error] = isStarting ? [] : [overview.data, overview.error]
  const asked = route.use()
  const { page, id } = isViewer ? asked : { page: 'keys', id: undefined }
  const main = useRef<HTMLElement>(null)
  const place = `${page}/${id}`

  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      if (event.key !== 'k' || !(event.ctrlKey || event.metaKey)) return
      event.preventDefault()
      if (dialog.get() === null) openSearch()
    }
    addEventListener('keydown', onKeyDown)
    return () => {
      removeEventListener('keydown', onKeyDown)
      closeDialog()
    }
  }, [])
  const shownPlace = useRef(place)
  useEffect(() => {
    if (shownPlace.current === place) return
    shownPlace.current = place
    closeDialog()
    scrollTo(0, 0)
    main.current!.focus({ preventScroll: true })
  }, [place])

  const label = MENU_PAGES.find((one) => one.page === page)?.label ?? 'Not found'
  const problems = cluster?.cluster.findings.filter(({ severity }) => severity !== 'info') ?? []
  return (
    <div className="shell">
      <title>{`${problems.length > 0 ? `(${problems.length}) ` : ''}${label} · Cordillera`}</title>
      <Sidebar cluster={cluster} page={page} problemCount={problems.length} isFailing={error !== undefined} />
      <main ref={main} className="main stack" tabIndex={-1}>
        <UnfinishedNotices />
        {isDemo.use() && <DemoBar />}
        {cluster && error && <Stale cluster={cluster} error={error} receivedAtMs={receivedAtMs} />}
        {cluster && !error && !PAGES_WITH_FINDINGS.includes(page) && <Outage cluster={cluster} />}
        {isPaused.use() && cluster && (
          <Notice tone="neutral">Updates are paused. This is the state of {formatClock(cluster.atMs)}.</Notice>
        )}
        <div className={cluster && error ? 'stack stale' : 'stack'}>
          <ErrorBoundary key={place}>
            {page === 'keys' && !isStarting ? (
              <KeysPage />
            ) : cluster ? (
              <Page cluster={cluster} page={page} id={id} />
            ) : (
              <NoOverview error={error} />
            )}
          </ErrorBoundary>
        </div>
      </main>
      {/* The titles count seconds, so a screen reader hears only of new kinds of findings. */}
      <div className="unseen" role="status">
        {[...new Set(problems.map(({ code }) => code))].map((code) => (
          <p key={code}>Finding: {code.toLowerCase().replaceAll('_', ' ')}</p>
        ))}
      </div>
      {dialog.use()}
    </div>
  )
}

function Page({ cluster, page, id }: { cluster: Cluster } & Pick<Route, 'page' | 'id'>) {
  switch (page) {
    case '':
      return <OverviewPage cluster={cluster} />
    case 'ranges':
      return id ? <RangePage cluster={cluster} id={id} /> : <RangesPage cluster={cluster} />
    case 'heatmap':
      return <HeatmapPage cluster={cluster} />
    case 'nodes':
      return id ? <NodePage cluster={cluster} id={id} /> : <NodesPage cluster={cluster} />
    case 'rebalance':
      return <RebalancePage cluster={cluster} />
    case 'activity':
      return <ActivityPage cluster={cluster} />
    case 'settings':
      return <SettingsPage />
    default:
      return (
        <>
          <PageHead title="Not found" />
          <div className="card">
            <Empty icon={SearchX} title="The console has no such page">
              Choose one in the menu.
            </Empty>
          </div>
        </>
      )
  }
}

function Sidebar(props: { cluster: Cluster | undefined; page: string; problemCount: number; isFailing: boolean }) {
  const { cluster, problemCount, isFailing } = props
  const [me, paused, dark] = [useMe(), isPaused.use(), isDark.use()]
  const counts: Record<string, number | undefined> = {
    '': problemCount || undefined,
    ranges: cluster?.ranges.length,
    nodes: cluster?.members.length,
  }
  const source = isFailing ? 'No data' : paused ? 'Paused' : (me.user ?? (cluster && `Via node ${cluster.nodeId}`))
  return (
    <header className="sidebar">
      <Brand />
      <Button
        icon={Search}
        aria-label={`Search ${SEARCH_SHORTCUT}`}
        aria-keyshortcuts="Control+K Meta+K"
        onClick={openSearch}
      >
        <span className="grow">Search</span>
        <kbd aria-hidden>{SEARCH_SHORTCUT}</kbd>
      </Button>
      <nav className="nav" aria-label="Pages">
        {menuPagesOf(me).map(({ page, label, icon: Icon }) => (
          <a key={page} href={`#/${page}`} aria-current={page === props.page ? 'page' : undefined}>
            <Icon /> {label}
            {counts[page] !== undefined && (
              <small
                className={page === '' ? 'badge' : ''}
                data-tone={page === '' && cluster ? healthTone(cluster) : 'neutral'}
              >
                {formatCount(counts[page])}
              </small>
            )}
          </a>
        ))}
      </nav>
      <div className="sidebar-foot">
        <span className="dot" data-tone={isFailing ? 'critical' : paused ? 'neutral' : 'good'} />
        <span className="grow clip">{source}</span>
        <Button
          icon={paused ? Play : Pause}
          title={paused ? 'Resume updates' : 'Pause updates'}
          onClick={() => isPaused.set(!paused)}
        />
        <Button
          icon={dark ? Sun : Moon}
          title={dark ? 'Use the light theme' : 'Use the dark theme'}
          onClick={toggleTheme}
        />
        {me.enforced && <Button icon={LogOut} title="Log out" onClick={askToLogOut} />}
      </div>
    </header>
  )
}

function Stale({ cluster, error, receivedAtMs }: { cluster: Cluster; error: Error; receivedAtMs: number }) {
  const others = cluster.members.filter(
    ({ nodeId, machine, httpAddress }) => nodeId !== cluster.nodeId && machine === undefined && httpAddress !== '',
  )
  return (
    <Notice tone="critical">
      <strong>{capitalize(error.message)}.</strong> The console keeps trying. What you see is{' '}
      <Age sinceMs={receivedAtMs} /> old.
      {others.length > 0 && (
        <p className="row">
          Other consoles:{' '}
          {others.map(({ nodeId, httpAddress }) => (
            <ConsoleLink key={nodeId} address={httpAddress} />
          ))}
        </p>
      )}
    </Notice>
  )
}

/** Without the system range most requests time out, and their errors do not say why. */
function Outage({ cluster }: { cluster: Cluster }) {
  const finding = cluster.cluster.findings.find(({ code }) => code === 'SYSTEM_RANGE_DOWN')
  if (finding === undefined) return null
  return (
    <Notice tone="critical">
      <strong>{finding.title}.</strong> {finding.cause}{' '}
      <a className="link" href="#/">
        See the next step
      </a>
    </Notice>
  )
}

/** A node that has not joined has no overview, but `doctor` says why. */
function NoOverview({ error }: { error: Error | undefined }) {
  const { data: diagnosis } = usePoll<Diagnosis>('/v1/admin/doctor', { enabled: error !== undefined, everyMs: 3_000 })
  return (
    <>
      {error && <PageHead title="This node cannot show the cluster" lead="The console keeps trying." />}
      {diagnosis?.findings.length ? (
        <Findings findings={diagnosis.findings} atMs={Date.parse(diagnosis.checkedAt)} />
      ) : (
        <Loaded query={{ data: undefined, error }}>{() => null}</Loaded>
      )}
    </>
  )
}

/** Keeps the menu working if one page fails, for example on the answer of another release. */
class ErrorBoundary extends Component<{ children: ReactNode }, { error?: Error }> {
  override state: { error?: Error } = {}

  static getDerivedStateFromError(error: Error) {
    return { error: new Error(`this page has failed; reload it (${error.message})`) }
  }

  override render() {
    return this.state.error ? <Failure error={this.state.error} /> : this.props.children
  }
}
