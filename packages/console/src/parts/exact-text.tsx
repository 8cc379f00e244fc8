import { type ReactNode, useEffect, useRef } from 'react'
import { rememberCopy } from '../data/clipboard.js'
import type { Piece } from '../model/bytes.js'

export function renderPieces(pieces: readonly Piece[]): ReactNode {
  if (pieces.length === 1 && pieces[0]!.copied === undefined) return pieces[0]!.shown
  return pieces.map(({ shown, copied }, i) =>
    copied === undefined ? (
      shown
    ) : (
      // biome-ignore lint/suspicious/noArrayIndexKey: the pieces have no other identity
      <span key={i} data-copied={copied}>
        {shown}
      </span>
    ),
  )
}

/** The selected text within `element`, in which each piece counts as what it stands for. */
function trySelectedIn(element: Element): string | undefined {
  const selection = getSelection()
  if (!selection || selection.isCollapsed || !selection.getRangeAt(0).intersectsNode(element)) return undefined
  const range = selection.getRangeAt(0).cloneRange()
  const pieceAround = (node: Node) => (node instanceof Element ? node : node.parentElement)?.closest('[data-copied]')
  const [first, last] = [pieceAround(range.startContainer), pieceAround(range.endContainer)]
  if (!element.contains(range.startContainer)) range.setStart(element, 0)
  if (!element.contains(range.endContainer)) range.setEnd(element, element.childNodes.length)
  // A clone has the elements in which a range begins and ends, but not one that holds all of it.
  if (first && first === last) return first.getAttribute('data-copied')!
  const contents = range.cloneContents()
  for (const piece of contents.querySelectorAll('[data-copied]'))
    piece.textContent &&= piece.getAttribute('data-copied')
  return contents.textContent
}

/** Shows the result of {@link renderPieces}. A copy or a drag has the characters, not their escapes. */
export function ExactText({ className, children }: { className: string; children: ReactNode }) {
  const ref = useRef<HTMLPreElement>(null)
  useEffect(() => {
    function fill(transfer: DataTransfer | null): boolean {
      const text = trySelectedIn(ref.current!)
      if (transfer === null || text === undefined) return false
      transfer.setData('text/plain', text)
      rememberCopy(text)
      return true
    }
    // The selection may begin outside of the element, which then gets no event.
    const listeners = new AbortController()
    const { signal } = listeners
    addEventListener('copy', (event) => fill(event.clipboardData) && event.preventDefault(), { signal })
    addEventListener('dragstart', (event) => event.target instanceof Text && fill(event.dataTransfer), { signal })
    return () => listeners.abort()
  }, [])
  return (
    <pre ref={ref} className={className}>
      {children}
    </pre>
  )
}
