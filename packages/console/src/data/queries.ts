import type { OperatorInfo, Overview, Whoami } from '@cordillera/api'
import { CONSOLE_TIMEOUT_MS } from '@cordillera/base'
import { QueryCache, QueryClient, type UseQueryResult, useQuery } from '@tanstack/react-query'
import { createContext, useContext, useEffect, useState } from 'react'
import { type Cluster, clusterOf } from '../model/cluster.js'
import { isPaused, type Params } from './browser.js'
import { ApiRequestError, getJson } from './http.js'

export const WHOAMI_PATH = '/v1/whoami'

/** Live updates are polls. TanStack Query stops them while the tab is hidden. */
export const queryClient: QueryClient = new QueryClient({
  queryCache: new QueryCache({
    // A revoked token leads back to the login, and a lost role hides its pages.
    onError(error, { queryKey: [path] }) {
      if (error instanceof ApiRequestError && [401, 403].includes(error.status) && path !== WHOAMI_PATH)
        void queryClient.invalidateQueries({ queryKey: [WHOAMI_PATH] }, { cancelRefetch: false })
    },
  }),
  // The next poll is the retry. A node on loopback answers even if the browser is offline.
  defaultOptions: {
    queries: { retry: false, networkMode: 'always', refetchOnWindowFocus: () => !isPaused.get() },
    mutations: { networkMode: 'always' },
  },
})

/** For data that changes slowly or is costly to collect. */
export const SLOW_POLL_MS = 10_000
/** The shortest interval that an overview asks for. It applies until the first one arrives. */
const FAST_POLL_MS = 1_000
/** The overview needs no majority, so a node that takes this long has stopped answering. */
const OVERVIEW_TIMEOUT_MS = 8_000
/** Once a poll has taken this long, the page says how old its last answer is. */
const LATE_MS = 4_000

export const MeContext = createContext<Whoami | undefined>(undefined)
export const useMe = (): Whoami => useContext(MeContext)!

interface PollOptions<T> {
  readonly params?: Params
  readonly everyMs?: number
  readonly enabled?: boolean
  /** Replaces the plain request after the first answer, to fetch only what is new. */
  readonly update?: (last: T, get: (more: Params) => Promise<T>) => Promise<T>
}

/** Polls a route, by default as often as the overview. */
export function usePoll<T>(path: string, { params = {}, everyMs, enabled = true, update }: PollOptions<T> = {}) {
  const refreshMs = (): number => queryClient.getQueryData<Cluster>(['overview'])?.refreshMs ?? FAST_POLL_MS
  const query = useQuery({
    queryKey: [path, params],
    // A browser opens only six connections, so the slow polls of a closed page must give up theirs.
    queryFn: ({ queryKey, signal }) => {
      const get = (more: Params = {}): Promise<T> =>
        getJson<T>(path, { ...params, ...more }, CONSOLE_TIMEOUT_MS, signal)
      const last = queryClient.getQueryData<T>(queryKey)
      return update === undefined || last === undefined ? get() : update(last, get)
    },
    refetchInterval: isPaused.use() ? false : (everyMs ?? refreshMs),
    enabled,
  })
  return {
    data: query.data,
    error: useLastingError(query),
    receivedAtMs: query.dataUpdatedAt,
    isLate: useIsLate(query),
  }
}

function useIsLate({ isFetching }: UseQueryResult): boolean {
  const [isLate, setLate] = useState(false)
  useEffect(() => {
    setLate(false)
    const timer = isFetching ? setTimeout(() => setLate(true), LATE_MS) : undefined
    return () => clearTimeout(timer)
  }, [isFetching])
  return isFetching && isLate
}

/** A query without data forgets its error at each new attempt, and the page would flicker. */
function useLastingError({ error, errorUpdateCount, isSuccess }: UseQueryResult): Error | undefined {
  const [last, setLast] = useState<Error>()
  if (error !== null && error !== last) setLast(error)
  return isSuccess || errorUpdateCount === 0 ? undefined : (error ?? last)
}

export function useOverview(isEnabled: boolean) {
  const query = useQuery({
    queryKey: ['overview'],
    queryFn: async () => clusterOf(await getJson<Overview>('/v1/admin/overview', {}, OVERVIEW_TIMEOUT_MS)),
    refetchInterval: isPaused.use() ? false : ({ state }) => state.data?.refreshMs ?? FAST_POLL_MS,
    // Comparing thousands of ranges takes longer than drawing them.
    structuralSharing: false,
    enabled: useMe().isViewer && isEnabled,
  })
  return { data: query.data, error: useLastingError(query), receivedAtMs: query.dataUpdatedAt }
}

export function useOperators() {
  const query = usePoll<{ operators: readonly OperatorInfo[] }>('/v1/admin/operators')
  return { ...query, data: query.data?.operators }
}
