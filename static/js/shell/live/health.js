// Tracks whether a subscription is receiving data, and when to subscribe again. Seconds are counted in runs of a
// one-second timer, because a page that is busy drawing can't receive frames.

const MIN_BACKOFF_MS = 500;
const MAX_BACKOFF_MS = 30_000;
// The server sends a frame at least every 10 seconds.
const IDLE_TIMEOUT_S = 25;
// How long the server may take to compute a full state.
const RESPONSE_TIMEOUT_S = 45;
/** The timeout if the connection is probably dead. */
export const SHORT_TIMEOUT_S = 6;

/** Return a randomized delay before the next attempt, after `failures` consecutive failures. */
export function computeBackoffMs(failures, maxMs = MAX_BACKOFF_MS) {
  return Math.min(maxMs, MIN_BACKOFF_MS * 2 ** (failures - 1)) * (0.5 + Math.random() / 2);
}

export class SubscriptionHealth {
  /** Why the server ended the subscription. It stays set until data arrives again. */
  error = "";
  /** Whether the server owes a response. */
  isWaiting = false;
  #refusals = 0;
  #silentS = 0;
  #timeoutS = RESPONSE_TIMEOUT_S;
  #resubscribeAfterS = IDLE_TIMEOUT_S;

  expectResponse(timeoutS = RESPONSE_TIMEOUT_S) {
    this.#timeoutS = timeoutS;
    this.isWaiting = true;
    this.#silentS = 0;
  }

  recordFrame({ op }) {
    // The response is a full state. A change may still belong to the previous parameters.
    if (this.isWaiting && op !== "state") return;
    this.#refusals = 0;
    this.#recordResponse("", IDLE_TIMEOUT_S);
  }

  /** Every refusal is retried: an error can pass, a queue can be declared again, and access can be granted. */
  recordRefusal(error) {
    this.#refusals += 1;
    this.#recordResponse(error, computeBackoffMs(this.#refusals) / 1000);
  }

  countSecond() {
    this.#silentS += 1;
  }

  shouldResubscribe() {
    return !this.isWaiting && this.#silentS >= this.#resubscribeAfterS;
  }

  hasTimedOut() {
    return this.isWaiting && this.#silentS >= this.#timeoutS;
  }

  #recordResponse(error, resubscribeAfterS) {
    this.error = error;
    this.isWaiting = false;
    this.#silentS = 0;
    this.#resubscribeAfterS = resubscribeAfterS;
  }
}
