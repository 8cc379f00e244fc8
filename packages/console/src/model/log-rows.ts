import type { NodeHistory } from '@cordillera/api'
import { showKey } from '@cordillera/base'
import { showText } from './bytes.js'
import { showKeyspace, tryLocate } from './spans.js'

/** The fields in which events name ranges and nodes. */
const RANGE_FIELDS = ['rangeId', 'leftId', 'rightId', 'right']
const NODE_FIELDS = ['nodeId', 'node', 'add', 'from']

/** Prepares an event of a node's log for the table and its filter. */
export function logRowOf({ time, level, event, ...fields }: NodeHistory['events'][number], index: number) {
  const details = showText(Object.entries(fields).map(showField).join(' '))
  const named = (kind: string, names: readonly string[]): string[] =>
    names.filter((name) => typeof fields[name] === 'number').map((name) => `${kind} ${fields[name]}`)
  const filterText = [level, event, details, ...named('range', RANGE_FIELDS), ...named('node', NODE_FIELDS)].join('\n')
  return { index, ms: Date.parse(`${time}`), level: `${level}`, event: `${event}`, details, filterText }
}

/** The log has a key as it is stored: after its keyspace, and with one character for each byte. */
function showField([name, value]: [string, unknown]): string {
  if (name !== 'key' || typeof value !== 'string') return `${name}=${JSON.stringify(value)}`
  const place = tryLocate(value)
  return `key="${place ? `${showKeyspace(place.keyspace)} › ${showKey(place.key)}` : showKey(value)}"`
}
