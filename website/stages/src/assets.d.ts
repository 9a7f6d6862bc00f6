/** The files that bundle.js puts into the script. `judge` is WebAssembly in Base64. */
declare const ASSETS: { judge: string; worker: string; manual: string; starter: string }
