//! The window of a copy: how many bytes are requested from one source at a time.
//!
//! Pages share their link with clients' requests, so they must fill it without queueing on it. As
//! in BBR, each reply gives a sample of the delivery rate, and the window holds two round trips at
//! that rate. The window of [client traffic](crate::net::window) allows far longer queues.
//!
//! **Invariants**
//!
//! 1. It begins with one small page, and at most doubles in a round trip.
//! 2. On a full link, pages queue for about one round trip and [`QUEUE_NS`].
//! 3. Only a late or failed page shrinks it. A pause of the receiver does not.
//! 4. It runs ahead of the configured rate by at most two round trips and [`LEAD_NS`].

/// How long a page may take beyond two round trips, including its read at the source.
const QUEUE_NS: u64 = 30_000_000;

/// It bridges a slow read at the source.
const LEAD_NS: u64 = 100_000_000;

/// Pages grow once the window has so many.
const PAGES_IN_WINDOW: usize = 8;

/// The ratio of the largest page to the smallest.
pub(super) const PAGE_GROWTH_MAX: usize = 4;

/// With each page, the memory of a long record fades by one part in so many.
const FADING_PARTS: usize = 8;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    bytes: usize,
    /// The sum of all pages that have arrived.
    delivered: u64,
    fastest_ns: Option<u64>,
    longest_record: usize,
}

/// The state of a window when a page was requested.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    at_ns: u64,
    delivered: u64,
}

impl Window {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the next page.
    pub(super) fn page_bytes(&self, smallest: usize) -> usize {
        (self.bytes / PAGES_IN_WINDOW).clamp(smallest, PAGE_GROWTH_MAX * smallest)
    }

    /// The memory to reserve for the next page, which may be a single long record.
    pub(super) fn reserved_bytes(&self, smallest: usize) -> usize {
        self.page_bytes(smallest).max(self.longest_record)
    }

    pub(super) fn note_longest_record(&mut self, bytes: usize) {
        self.longest_record = bytes.max(self.longest_record - self.longest_record / FADING_PARTS);
    }

    pub(super) fn send(&self, now_ns: u64) -> Sent {
        Sent {
            at_ns: now_ns,
            delivered: self.delivered,
        }
    }

    /// A page has arrived over a link with the round trip `distance_ns`.
    pub(super) fn deliver(&mut self, sent: Sent, bytes: usize, now_ns: u64, distance_ns: u64) {
        self.delivered += bytes as u64;
        let took_ns = now_ns.saturating_sub(sent.at_ns).max(1);
        // Pings wait behind pages, so the distance may include this window's own queue.
        let fastest_ns = took_ns.min(self.fastest_ns.unwrap_or(u64::MAX));
        self.fastest_ns = Some(fastest_ns);
        let allowed_ns = 2 * distance_ns.min(fastest_ns) + QUEUE_NS;
        let delivered = self.delivered.saturating_sub(sent.delivered);
        let fitting = delivered.saturating_mul(allowed_ns) / took_ns;
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        self.bytes = if took_ns > allowed_ns {
            fitting.min(self.bytes)
        } else {
            fitting.clamp(self.bytes, self.bytes.max(bytes) + bytes)
        };
    }

    pub(super) fn limit_to_rate(&mut self, bytes_per_s: u64, distance_ns: u64) {
        let bytes = bytes_per_s.saturating_mul(2 * distance_ns + LEAD_NS) / 1_000_000_000;
        self.bytes = self.bytes.min(usize::try_from(bytes).unwrap_or(usize::MAX));
    }

    pub(super) fn on_failure(&mut self) {
        self.bytes /= 2;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PAGE: usize = 128 * 1024;
    const MS: u64 = 1_000_000;

    #[test]
    fn a_link_of_any_rate_and_distance_is_filled_with_a_short_queue() {
        for bytes_per_ms in [125, 1_250, 12_500, 125_000] {
            for distance_ns in [0, 70 * MS, 200 * MS] {
                let sending_ns = |bytes: usize| bytes as u64 * MS / bytes_per_ms;
                let mut window = Window::default();
                let mut in_flight = VecDeque::new();
                let mut asked = 0;
                let mut now_ns = 0;
                let mut busy_until_ns = 0;
                while now_ns < 30_000 * MS {
                    let page = window.page_bytes(PAGE);
                    while asked == 0 || asked < window.bytes() {
                        busy_until_ns = now_ns.max(busy_until_ns) + sending_ns(page);
                        let queue_ns = busy_until_ns - now_ns;
                        assert!(queue_ns <= 2 * (distance_ns + QUEUE_NS) + sending_ns(page));
                        in_flight.push_back((window.send(now_ns), page, busy_until_ns));
                        asked += page;
                    }
                    let (sent, bytes, left_ns) = in_flight.pop_front().unwrap();
                    now_ns = left_ns + distance_ns;
                    asked -= bytes;
                    window.deliver(sent, bytes, now_ns, distance_ns);
                }
                let percent = 100 * sending_ns(window.delivered as usize) / now_ns;
                assert!(
                    percent >= 55,
                    "{percent}% of {bytes_per_ms} kB/s at {distance_ns} ns"
                );
            }
        }
    }
}
