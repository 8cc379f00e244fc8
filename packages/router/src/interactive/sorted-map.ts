import type { Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'

interface Node<Value> {
  readonly key: Key
  readonly value: Value
  readonly left: Tree<Value>
  readonly right: Tree<Value>
  readonly height: number
}
type Tree<Value> = Node<Value> | undefined
type Entry<Value> = Pick<Node<Value>, 'key' | 'value'>

/** An immutable AVL tree. A change takes logarithmic time, and shares the rest with the old map. */
export class SortedMap<Value> {
  readonly #root: Tree<Value>

  constructor(root?: Tree<Value>) {
    this.#root = root
  }

  get isEmpty(): boolean {
    return this.#root === undefined
  }

  /** Undefined removes the key. */
  with(key: Key, value: Value | undefined): SortedMap<Value> {
    return new SortedMap(changed(this.#root, key, value))
  }

  /** The entry with the greatest key that is not above `key`. */
  floor(key: Key): Entry<Value> | undefined {
    let found: Tree<Value>
    for (let node = this.#root; node !== undefined; node = node.key <= key ? node.right : node.left)
      if (node.key <= key) found = node
    return found
  }

  *within({ start, end }: Span, { reverse = false } = {}): Generator<Entry<Value>, undefined> {
    const path: Node<Value>[] = []
    let node = this.#root
    for (;;) {
      while (node !== undefined) {
        if (node.key < start) node = node.right
        else if (end !== null && node.key >= end) node = node.left
        else {
          path.push(node)
          node = reverse ? node.right : node.left
        }
      }
      const next = path.pop()
      if (next === undefined) return
      yield next
      node = reverse ? next.left : next.right
    }
  }
}

function changed<Value>(tree: Tree<Value>, key: Key, value: Value | undefined): Tree<Value> {
  if (tree === undefined) return value === undefined ? undefined : nodeOf(undefined, { key, value }, undefined)
  const { left, right } = tree
  if (key < tree.key) return balanced(changed(left, key, value), tree, right)
  if (key > tree.key) return balanced(left, tree, changed(right, key, value))
  if (value !== undefined) return nodeOf(left, { key, value }, right)
  if (right === undefined) return left
  let next = right
  while (next.left !== undefined) next = next.left
  return balanced(left, next, changed(right, next.key, undefined))
}

/** The heights of `left` and `right` differ by at most 2. */
function balanced<Value>(left: Tree<Value>, entry: Entry<Value>, right: Tree<Value>): Node<Value> {
  if (left !== undefined && left.height > heightOf(right) + 1) {
    const inner = left.right
    if (inner === undefined || inner.height <= heightOf(left.left))
      return nodeOf(left.left, left, nodeOf(inner, entry, right))
    return nodeOf(nodeOf(left.left, left, inner.left), inner, nodeOf(inner.right, entry, right))
  }
  if (right !== undefined && right.height > heightOf(left) + 1) {
    const inner = right.left
    if (inner === undefined || inner.height <= heightOf(right.right))
      return nodeOf(nodeOf(left, entry, inner), right, right.right)
    return nodeOf(nodeOf(left, entry, inner.left), inner, nodeOf(inner.right, right, right.right))
  }
  return nodeOf(left, entry, right)
}

function nodeOf<Value>(left: Tree<Value>, { key, value }: Entry<Value>, right: Tree<Value>): Node<Value> {
  return { key, value, left, right, height: 1 + Math.max(heightOf(left), heightOf(right)) }
}

function heightOf(tree: Tree<unknown>): number {
  return tree?.height ?? 0
}
