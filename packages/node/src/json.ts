/** Reads JSON from other programs, without rounding a number. */

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?(\d+)(?:\.(\d+))?(?:[eE][+-]?\d+)?/g;
/** Some encoders write each float with this many digits. */
const FLOAT_DIGITS = 17;

/** A number that JavaScript can't hold, such as a 64-bit id, becomes a string with the same digits. */
export function parseExactly(text: string): unknown {
  const quote = (token: string, whole?: string, fraction = ""): string => {
    if (whole === undefined) return token;
    const isExact = /^-?\d+$/.test(token) ? Number.isSafeInteger(Number(token)) : `${whole}${fraction}`.replace(/^0+|0+$/g, "").length <= FLOAT_DIGITS;
    return isExact ? token : `"${token}"`;
  };
  return JSON.parse(/[\d.]{16}/.test(text) ? text.replace(STRING_OR_NUMBER, quote) : text);
}
