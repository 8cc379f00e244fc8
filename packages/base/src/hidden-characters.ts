/**
 * Finds the characters that could make two texts look alike. A joiner or a variation selector is
 * invisible too, but it is left alone where it changes the shape of its neighbours.
 */

/** Characters that are invisible or reorder others, and spaces that pass for the plain one. */
export const HIDDEN_CHARACTER = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]|[^\P{Zs} ]/gu

/** The two joiners, the selector of the emoji style, and the tags of a flag. */
const SHAPER = String.raw`[\u200c\u200d\ufe0f\u{e0020}-\u{e007f}]`
const HAS_SHAPER = new RegExp(SHAPER, 'u')

/** Arabic letters with the joining type D. JavaScript does not know that property of Unicode. */
const DUAL_JOINING = String.raw`[\u0620\u0626\u0628\u062a-\u062e\u0633-\u063f\u0641-\u0647\u0649\u064a\u066e\u066f\u0678-\u0687\u069a-\u06bf\u06c1\u06c2\u06cc\u06ce\u06d0\u06d1\u06fa-\u06fc\u06ff]`
const JOINING = String.raw`[\u0620\u0622-\u063f\u0641-\u064a\u066e\u066f\u0671-\u0673\u0675-\u06d3\u06d5\u06ee\u06ef\u06fa-\u06fc\u06ff]`
const VIRAMA = String.raw`[\u094d\u09cd\u0a4d\u0acd\u0b4d\u0bcd\u0c4d\u0ccd\u0d4d\u0dca]`

const SHAPED_SEQUENCES = [
  // A standard emoji. The lookahead spares other text the comparison with thousands of them.
  String.raw`(?=\p{Emoji}\p{Emoji_Modifier}?${SHAPER})\p{RGI_Emoji}`,
  // A non-joiner between letters that would join, as in Persian.
  String.raw`(?<=${DUAL_JOINING}[\u064b-\u065f]?)\u200c(?=${JOINING})`,
  // Either joiner after the mark that builds conjuncts in Indic scripts.
  String.raw`(?<=[\p{L}&&[\u0900-\u0dff]]\p{M}?${VIRAMA})[\u200c\u200d]`,
]
/** It is compiled at its first use, because the list of emoji would slow every start. */
let shapedSequence: RegExp | undefined

/** Replaces each match of `hidden`, a global pattern without groups, unless it shapes the text. */
export function replaceHidden(text: string, hidden: RegExp, spell: (char: string) => string): string {
  const shaping = new Set<number>()
  if (HAS_SHAPER.test(text)) {
    shapedSequence ??= new RegExp(SHAPED_SEQUENCES.join('|'), 'gv')
    for (const { 0: sequence, index } of text.matchAll(shapedSequence))
      for (let at = index; at < index + sequence.length; at++) shaping.add(at)
  }
  return text.replace(hidden, (char: string, at: number) => (shaping.has(at) ? char : spell(char)))
}
