// TextEncoder and TextDecoder for UTF-8. The engine's functions for URIs do the conversion, which is faster than interpreted code.

/** Number of arguments per call of `String.fromCharCode`. */
const CHUNK_BYTES = 4096;

const NON_ASCII = /[^\0-\x7f]/;

/** Longest start of a UTF-8 sequence, or any other byte outside ASCII. The Encoding Standard replaces an invalid one by one U+FFFD. */
const SEQUENCE = new RegExp(
  [
    "[\\xc2-\\xdf][\\x80-\\xbf]",
    "(?:\\xe0[\\xa0-\\xbf]|\\xed[\\x80-\\x9f]|[\\xe1-\\xec\\xee\\xef][\\x80-\\xbf])[\\x80-\\xbf]?",
    "(?:\\xf0[\\x90-\\xbf]|\\xf4[\\x80-\\x8f]|[\\xf1-\\xf3][\\x80-\\xbf])[\\x80-\\xbf]{0,2}",
    "[\\x80-\\xff]",
  ].join("|"),
  "g",
);

export class Utf8Encoder {
  readonly encoding = "utf-8";

  encode(text = ""): Uint8Array {
    const binary = unescape(encodeURIComponent(String(text).toWellFormed()));
    const bytes = new Uint8Array(binary.length);
    for (let index = 0; index < binary.length; index++) bytes[index] = binary.charCodeAt(index);
    return bytes;
  }
}

export class Utf8Decoder {
  readonly encoding = "utf-8";
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;

  constructor(label = "utf-8", options: { fatal?: boolean; ignoreBOM?: boolean } = {}) {
    if (!["utf-8", "utf8"].includes(label.toLowerCase())) throw new RangeError(`plugins can only decode UTF-8, not ${label}`);
    this.fatal = options.fatal ?? false;
    this.ignoreBOM = options.ignoreBOM ?? false;
  }

  decode(input: ArrayBuffer | ArrayBufferView = new Uint8Array(), options: { stream?: boolean } = {}): string {
    if (options.stream) throw new RangeError("plugins can't decode with `stream`; pass all bytes at once");
    const bytes = ArrayBuffer.isView(input) ? new Uint8Array(input.buffer, input.byteOffset, input.byteLength) : new Uint8Array(input);
    const binary = toBinary(bytes);
    if (!NON_ASCII.test(binary)) return binary;
    let text = decodeBinary(binary);
    if (text === undefined) {
      if (this.fatal) throw new TypeError("the data is not valid UTF-8");
      text = binary.replace(SEQUENCE, (sequence) => decodeBinary(sequence) ?? "\ufffd");
    }
    return !this.ignoreBOM && text.startsWith("\ufeff") ? text.slice(1) : text;
  }
}

/** Returns a string with one character per byte. */
function toBinary(bytes: Uint8Array): string {
  let binary = "";
  for (let start = 0; start < bytes.length; start += CHUNK_BYTES) {
    binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(start, start + CHUNK_BYTES)) as string;
  }
  return binary;
}

function decodeBinary(binary: string): string | undefined {
  try {
    return decodeURIComponent(escape(binary));
  } catch (error) {
    if (error instanceof URIError) return undefined;
    throw error;
  }
}
