import type { RangesPage, ScrubInfo } from '@cordillera/api'
import { hasCode, unavailable } from '@cordillera/base'
import { type CommandContext, ExitStatus, parseId } from '../command-context.js'
import { queryOf } from '../http/api-client.js'
import { formatTable } from '../output/table.js'

/** Scrubs one range at a time, so that the disks stay free for clients. */
export async function scrub(context: CommandContext): Promise<void> {
  const { client, flags, print } = context
  const isAll = flags.range === undefined
  const ranges: ScrubInfo[] = []
  const seen = new Set<number>()
  let due = isAll ? await listRangeIds(context) : [parseId('--range', flags.range)]
  while (due.length > 0) {
    for (const rangeId of due) {
      seen.add(rangeId)
      try {
        ranges.push(await client.json(`/v1/admin/ranges/${rangeId}/scrub`, { method: 'POST' }))
      } catch (error) {
        // The range may have been merged away.
        if (!isAll || !hasCode(error, 'NOT_FOUND')) throw error
      }
    }
    // A split may have moved keys into a new range before their turn.
    due = isAll ? (await listRangeIds(context)).filter((rangeId) => !seen.has(rangeId)) : []
  }
  const faulty = ranges.filter(({ result }) => result !== 'consistent')
  const summary = `Ranges scrubbed: ${ranges.length}. Consistent: ${ranges.length - faulty.length}.\n`
  const table = formatTable(['RANGE', 'RESULT', 'HASH BY NODE'], faulty.map(rowOf))
  print({ ranges }, faulty.length === 0 ? summary : `${summary}\n${table}\nNext: cordillera doctor\n`)
  if (faulty.length > 0) throw new ExitStatus(2)
}

function rowOf({ rangeId, result, replicas }: ScrubInfo) {
  return [rangeId, result, replicas.map(({ nodeId, hash }) => `${nodeId}=${hash?.slice(0, 8) ?? 'none'}`).join(' ')]
}

async function listRangeIds(context: CommandContext, cursor?: string): Promise<number[]> {
  const page = await context.client.json<RangesPage>(`/v1/admin/ranges${queryOf({ cursor })}`)
  if (page.incomplete) throw unavailable('some ranges cannot be listed, because their nodes do not answer')
  const rest = page.cursor ? await listRangeIds(context, page.cursor) : []
  return [...page.ranges.map(({ rangeId }) => rangeId), ...rest]
}
