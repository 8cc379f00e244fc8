import type { OperatorInfo } from '@cordillera/api'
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

/** Ignores case. A number at the end must match in full, so "range 2" does not find range 20. */
export function matches(text: string, filter: string): boolean {
  const literal = filter.trim().replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
  return new RegExp(/\d$/.test(literal) ? `${literal}(?!\\d)` : literal, 'i').test(text)
}

/** Pages count from 1. An address that asks for a page beyond the end gets the last one. */
export function pageOf<T>(all: readonly T[], wanted: string | null) {
  const pages = Math.ceil(all.length / PAGE_ROWS)
  const page = Math.max(1, Math.min(pages, Math.floor(Number(wanted)) || 1))
  return { page, pages, rows: all.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS) }
}
