import type { OperatorInfo } from '@cordillera/api'
import { showKey, showKeyspace } from '@cordillera/base'
import { fromBase64url, fromText } from './bytes.js'
import { capitalize } from './format.js'

const PAGE_ROWS = 20

/** Says what an operator does, such as "Move range 7 from node 1 to node 4". */
export function titleOf({ kind, rangeId, nodeId, goal }: OperatorInfo): string {
  const phrase = (words: string, id: number | null | undefined): string => (id == null ? '' : ` ${words} ${id}`)
  const range = phrase('range', rangeId)
  if (kind === 'transfer-leader') return `Transfer the lead of${range}${phrase('to node', nodeId)}`
  if (kind === 'merge') return `Merge${range}${phrase('with range', goal?.right)}`
  if (kind === 'split' && goal?.right === rangeId) return `Pin the start of${range}`
  if (kind === 'split') return `Split${range}${phrase('to create range', goal?.right)}`
  if (kind !== 'change-replicas') return `${capitalize(kind)}${range || phrase('node', nodeId)}`
  const [from, to] = [phrase('from node', goal?.remove), phrase('to node', goal?.add)]
  return `${from && to ? 'Move' : from ? 'Remove' : 'Copy'}${range}${from}${to}`
}

/** The key at which a split cuts, such as "orders › eu/". Undefined for other operators. */
export function splitKeyOf({ goal }: OperatorInfo): string | undefined {
  if (goal?.key === undefined) return undefined
  const key = showKey(goal.encoding === 'base64url' ? fromBase64url(goal.key) : fromText(goal.key))
  if (goal.keyspace === undefined) return key
  return `${showKeyspace({ name: goal.keyspace, hashed: goal.hashed === true })} › ${key}`
}

/** Other forms of a title's first word. The remaining verbs are regular. */
const VERB_FORMS: Readonly<Record<string, string>> = {
  Split: 'splits splitting',
  Pin: 'pins pinned',
  Merge: 'merges merged merging',
  Transfer: 'transfers transferred leaders leadership',
  Move: 'moves moved moving',
  Copy: 'copies copied added',
  Remove: 'removes removed',
}

/** A filter searches the row's text, the names that the commands print, and other verb forms. */
export function filterTextOf(operator: OperatorInfo): string {
  const { operatorId, kind, reason, state, step, error } = operator
  const title = titleOf(operator)
  const verb = title.split(' ')[0]!
  const forms = VERB_FORMS[verb] ?? `${verb}s ${verb}ed`
  const shownStep = state === 'done' ? '' : step
  const shown = [title, splitKeyOf(operator), reason, state, shownStep, error?.detail, error?.code, `#${operatorId}`]
  return [...shown, kind, forms].join('\n')
}

/** The reason of an operator that an administrator has started. */
const BY_COMMAND = 'by command'
/** The reasons of changes that go on during a pause. They are no matter of balance. */
const NECESSARY = /^(?:dead-node|decommission|drain|disk-space|under-replicated|over-replicated|scatter):/

/**
 * The range's last command, and the operator with which rebalancing has undone it, if it has.
 * `operators` must be newest first.
 */
export function lastUndoOf(
  operators: readonly OperatorInfo[],
  rangeId: number,
): { command: OperatorInfo; undo: OperatorInfo } | undefined {
  const own = operators.filter((one) => one.rangeId === rangeId && (one.state === 'done' || one.state === 'running'))
  const at = own.findIndex(({ reason }) => reason === BY_COMMAND)
  const command = own[at]
  const undo = command && own.slice(0, at).findLast((later) => undoes(later, command))
  return command && undo && !NECESSARY.test(undo.reason) ? { command, undo } : undefined
}

function undoes({ kind, nodeId, goal }: OperatorInfo, command: OperatorInfo): boolean {
  if (goal?.remove === command.nodeId) return true
  if (command.kind === 'transfer-leader') return kind === 'transfer-leader' && nodeId !== command.nodeId
  return goal?.add !== undefined && goal.add === command.goal?.remove
}

/**
 * True if the text has every word of the filter, in any order and case. "range 2" and "node 2" are
 * one word. A number at the end of a word must match in full, so "range 2" does not find range 20.
 */
export function matches(text: string, filter: string): boolean {
  const words = filter.match(/(?:range|node)\s+\d+|\S+/gi) ?? []
  return words.every((word) => {
    const literal = word.replace(/\s+/, ' ').replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
    return new RegExp(/\d$/.test(literal) ? `${literal}(?!\\d)` : literal, 'i').test(text)
  })
}

/** Pages count from 1. An address that asks for a page beyond the end gets the last one. */
export function pageOf<T>(all: readonly T[], wanted: string | null) {
  const pages = Math.ceil(all.length / PAGE_ROWS)
  const page = Math.max(1, Math.min(pages, Math.floor(Number(wanted)) || 1))
  return { page, pages, rows: all.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS) }
}
