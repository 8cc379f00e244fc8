/**
 * Declares the module that a node loads. `tools/build/console.mjs` writes it from the other files
 * of this folder, which run only in the browser.
 */

/** The `Content-Security-Policy` for all files. It names the hash of the only script. */
export declare const policy: string

export declare const files: readonly { readonly name: string; readonly type: string; readonly gzipBase64: string }[]
