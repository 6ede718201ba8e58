// Tracks whether a subscription is receiving data, and when to subscribe again. Seconds are counted in runs of a
// one-second timer, because a page that is busy drawing can't receive frames.

const MIN_BACKOFF_MS = 500;
const MAX_BACKOFF_MS = 30_000;
// The server sends a frame at least every 10 seconds.
const IDLE_TIMEOUT_S = 25;
// The timeout doubles after each failed connection, so that a slow server eventually gets enough time.
const MIN_RESPONSE_TIMEOUT_S = 6;
const MAX_RESPONSE_TIMEOUT_S = 48;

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
  #resubscribeAfterS = IDLE_TIMEOUT_S;

  expectResponse() {
    this.isWaiting = true;
    this.#silentS = 0;
  }

  recordFrame() {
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

  hasTimedOut(failedConnections) {
    const timeoutS = Math.min(MAX_RESPONSE_TIMEOUT_S, MIN_RESPONSE_TIMEOUT_S * 2 ** failedConnections);
    return this.isWaiting && this.#silentS >= timeoutS;
  }

  #recordResponse(error, resubscribeAfterS) {
    this.error = error;
    this.isWaiting = false;
    this.#silentS = 0;
    this.#resubscribeAfterS = resubscribeAfterS;
  }
}
