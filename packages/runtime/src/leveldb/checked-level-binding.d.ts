/** The part of `tools/build/checked-level-binding.cjs` that we use directly. */
declare const binding: { readonly failure?: { readonly detail: string; readonly cause: unknown } }
export default binding
