//! Which windows become jumps under the [old rules](crate::old_rules).
//!
//! Frozen: kept for trace formats before 20. It gets fixes only.

use super::windows::Site;
use core::ops::Range;

/// Larger mappings keep their traps.
pub(super) const MAX_CODE_BYTES: usize = 16 << 20;
/// The most windows that are considered on each side, and the most that are chosen.
const MAX_WINDOWS: usize = 64;

/// Leaves each site at most the one window that it gets. `is_unchanged` compares a window with the file.
pub(super) fn narrow(sites: &mut [Site], is_unchanged: impl Fn(&Site, &Range<usize>) -> bool) {
    for side in 0..2 {
        let (mut count, mut end) = (0, 0);
        for site in sites.iter_mut() {
            let Some(window) = site.windows[side] else { continue };
            let span = site.span(window);
            let is_considered = count < MAX_WINDOWS && span.start >= end;
            if is_considered {
                (count, end) = (count + 1, span.end);
            }
            if !is_considered || window.is_entered || !is_unchanged(site, &span) {
                site.windows[side] = None;
            }
        }
    }
    let mut count = sites.iter().filter(|site| site.windows[0].is_some()).count();
    let mut end = 0;
    for site in sites {
        if let [after, Some(before)] = site.windows {
            if after.is_none() && count < MAX_WINDOWS && site.span(before).start >= end {
                count += 1;
            } else {
                site.windows[1] = None;
            }
        }
        end = site.usable().next().map_or(end, |span| span.end);
    }
}
