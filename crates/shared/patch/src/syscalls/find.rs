//! Finds the `syscall` instructions that can be patched into jumps.
//!
//! The result depends only on the code's bytes, so the scan cache shares it between the processes of a session.

use super::branch_targets::each_branch_into;
use super::{AFTER, BEFORE, CALL, CANCELLABLE, JUMP_BYTES, OLD_AFTER_COUNT, RET, RETURNS, cancellable};
use crate::analysis::byte_scan::each_pair;
use crate::analysis::functions::Found;
use crate::old_rules;
use crate::storage::List;
use core::cell::Cell;

/// The first two bytes of the padding after a `ret`: no-ops of various lengths, or `int3`.
const PADDING: [[u8; 2]; 7] =
    [[0x0F, 0x1F], [0x66, 0x0F], [0x66, 0x2E], [0x66, 0x66], [0x66, 0x90], [0x90, 0x90], [0xCC, 0xCC]];
/// The maximum number of sites in one mapping under the old rules.
const OLD_MAX_SITES: usize = 1024;

/// A `syscall` instruction that can be patched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Site {
    /// Offset of the instruction.
    pub(super) at: usize,
    /// An index into [`AFTER`]; or [`RETURNS`]; or [`CANCELLABLE`] plus an index into [`BEFORE`].
    pub(super) form: usize,
    /// Set during the scan if a branch may lead into the patch.
    is_entered: bool,
}

impl Site {
    /// Encodes the site for the scan cache; `None` if its offset is too large.
    pub fn encode(&self) -> Option<[u32; 2]> {
        Some([u32::try_from(self.at).ok()?, self.form as u32])
    }

    /// Offset of the jump.
    pub(super) fn start(&self) -> usize {
        self.form.checked_sub(CANCELLABLE).map_or(self.at, |index| self.at - BEFORE[index].len() - 1)
    }

    /// The offset after the instructions that the patch replaces.
    pub(super) fn back(&self) -> usize {
        match self.form {
            RETURNS => self.at + JUMP_BYTES,
            form => self.at + CALL.len() + AFTER.get(form).map_or(0, |(bytes, _)| bytes.len()),
        }
    }
}

/// What [`Sites::find`] wants confirmed about an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// Whether the `syscall` bytes there are a real instruction.
    Call,
    /// Whether the branch bytes there are a real instruction.
    Jump,
}

/// The sites of some code, in ascending order.
#[derive(Debug)]
pub struct Sites {
    list: List<Site>,
}

impl Sites {
    /// Scans `code`. The callback says whether an offset holds a real instruction; it is asked about each candidate
    /// `syscall`, and about each apparent branch into a site.
    pub fn find(code: &[u8], mut known: impl FnMut(Query, usize) -> Found) -> Self {
        let mut list = List::new();
        each_pair(code, CALL[0], [CALL[1]; 4], |at| {
            if !old_rules::forbid(list.len() + 1, OLD_MAX_SITES)
                && let Some(form) = form_of(code, at)
                && known(Query::Call, at) == Found::At(at)
            {
                // Without memory the site keeps its trap.
                let _ = list.push(Site { at, form, is_entered: false });
            }
        });
        if !list.iter().any(|site| site.form == CANCELLABLE) {
            // Outside glibc, a call whose number comes from the stack may be one that needs the trap, such as `clone`.
            list.retain(|site| site.form < CANCELLABLE);
        }
        let mut sites = Self { list };
        sites.drop_entered(code, |at| known(Query::Jump, at) == Found::Nothing);
        sites
    }

    /// Decodes cached sites, as written by [`Site::encode`]. `None` if any of them does not match `code`.
    pub fn decode(code: &[u8], encoded: impl Iterator<Item = [u32; 2]>) -> Option<Self> {
        let mut list = List::new();
        for [at, form] in encoded {
            let site = Site { at: at as usize, form: form as usize, is_entered: false };
            if !code.get(site.at..)?.starts_with(&CALL) || form_of(code, site.at)? != site.form {
                return None;
            }
            list.push(site)?;
        }
        Some(Self { list })
    }

    /// The sites.
    pub fn as_slice(&self) -> &[Site] {
        &self.list
    }

    /// Removes every site that a branch may lead into.
    fn drop_entered(&mut self, code: &[u8], mut is_none: impl FnMut(usize) -> bool) {
        let sites = Cell::from_mut(&mut *self.list).as_slice_of_cells();
        let span = |index: usize| [sites[index].get().start(), sites[index].get().back()];
        each_branch_into(code, sites.len(), span, |index, branch, _| {
            let site = sites[index].get();
            // The stub is known code without such a jump, and cancellation depends on its patch.
            if site.form != CANCELLABLE && !site.is_entered && !is_none(branch) {
                sites[index].set(Site { is_entered: true, ..site });
            }
        });
        self.list.retain(|site| !site.is_entered);
    }
}

/// The form of the `syscall` instruction at this offset.
fn form_of(code: &[u8], at: usize) -> Option<usize> {
    if cancellable::stub_mask(code, at).is_some() {
        return Some(CANCELLABLE);
    }
    let after = &code[at + CALL.len()..];
    let before = &code[..at.saturating_sub(1)];
    let loads_number =
        || (1..BEFORE.len()).find(|&index| before.ends_with(BEFORE[index])).map(|index| CANCELLABLE + index);
    let returns = || match after {
        [RET, first, second, ..] if PADDING.contains(&[*first, *second]) => Some(RETURNS),
        _ => None,
    };
    let compares = AFTER.iter().position(|(bytes, _)| after.starts_with(bytes));
    compares.filter(|index| !old_rules::forbid(index + 1, OLD_AFTER_COUNT)).or_else(returns).or_else(loads_number)
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Found, Query, Sites};

    /// `__syscall_cancel_arch` of glibc 2.43, without padding.
    pub(in crate::syscalls) const STUB: &[u8] = &[
        0x8B, 0x07, 0xF6, 0x07, 0x08, 0x0F, 0x85, 0x35, 0x4A, 0xFF, 0xFF, 0x49, 0x89, 0xFB, 0x48, 0x89, 0xF0, 0x48,
        0x89, 0xD7, 0x48, 0x89, 0xCE, 0x4C, 0x89, 0xC2, 0x4D, 0x89, 0xCA, 0x4C, 0x8B, 0x44, 0x24, 0x08, 0x4C, 0x8B,
        0x4C, 0x24, 0x10, 0x4C, 0x89, 0x5C, 0x24, 0x08, 0x0F, 0x05, 0xC3,
    ];
    /// `push rbx; mov rax, [rsp + 16]; syscall; pop rbx; ret`, as in `__internal_syscall_cancel` of glibc 2.41.
    pub(in crate::syscalls) const LOADS_NUMBER: &[u8] = &[0x53, 0x48, 0x8B, 0x44, 0x24, 0x10, 0x0F, 0x05, 0x5B, 0xC3];

    /// Confirms every `syscall`, and is unsure about every branch.
    pub(in crate::syscalls) fn unsure(query: Query, at: usize) -> Found {
        if query == Query::Call { Found::At(at) } else { Found::Unsure }
    }

    fn found(code: &[u8]) -> Vec<usize> {
        Sites::find(code, unsure).as_slice().iter().map(|site| site.at).collect()
    }

    #[test]
    fn a_site_needs_a_following_comparison_and_no_branch_into_it() {
        let site = [0x0F, 0x05, 0x48, 0x3D, 0x00, 0xF0, 0xFF, 0xFF, 0xC3];
        let with = |before: &[u8], after: &[u8]| [before, &site, after].concat();
        assert_eq!(found(&site), [0]);
        assert_eq!(found(&[0x0F, 0x05, 0x90, 0x90, 0x90, 0x90, 0x90, 0x90]), []);
        assert_eq!(found(&with(&[0x90; 3], &[])), [3]);
        assert_eq!(found(&with(&[0x75, 0x02], &[])), [], "a short jump to the comparison");
        assert_eq!(found(&with(&[0x75, 0x00], &[])), [2], "a short jump to the site itself");
        assert_eq!(found(&with(&[], &[0xEB, 0xF7])), [], "a jump back to the comparison");
        assert_eq!(found(&with(&[0xE9, 2, 0, 0, 0], &[])), []);
        assert_eq!(found(&with(&[0x0F, 0x84, 8, 0, 0, 0], &[])), [6], "a jump past the site");
        assert_eq!(found(&with(&[0x0F, 0x84, 7, 0, 0, 0], &[])), []);
    }

    #[test]
    fn a_site_that_loads_its_number_counts_only_beside_the_cancellation_stub() {
        // `mov rax, [rbp + 16]; syscall; leave; ret`, whose jump covers a byte of the `syscall`.
        let with_frame_pointer: &[u8] = &[0x48, 0x8B, 0x45, 0x10, 0x0F, 0x05, 0xC9, 0xC3];
        assert_eq!(found(LOADS_NUMBER), []);
        assert_eq!(found(&[STUB, LOADS_NUMBER].concat()), [44, 53]);
        assert_eq!(found(&[STUB, with_frame_pointer].concat()), [44, 51]);
        assert_eq!(found(&[STUB, &[0xEB, 4], with_frame_pointer].concat()), [44], "a jump to the syscall");
    }

    #[test]
    fn what_is_no_instruction_does_not_jump() {
        // `mov ecx, 0x2eb90`, which has the bytes of a short jump to the comparison; `syscall; cmp rax, -4096; ret`
        let code = [0xB9, 0x90, 0xEB, 0x02, 0x00, 0x0F, 0x05, 0x48, 0x3D, 0x00, 0xF0, 0xFF, 0xFF, 0xC3];
        let sites = |jump: Found| {
            let known = |query, at| if query == Query::Call { Found::At(at) } else { jump };
            Sites::find(&code, known).as_slice().len()
        };
        assert_eq!(code[2..4], [0xEB, 0x02]);
        assert_eq!([sites(Found::Nothing), sites(Found::Unsure), sites(Found::At(2))], [1, 0, 0]);
    }

    #[test]
    fn a_site_that_returns_needs_padding_after_it() {
        assert_eq!(found(&[0x0F, 0x05, 0xC3, 0x66, 0x2E, 0x0F, 0x1F]), [0]);
        assert_eq!(found(&[0x90, 0x0F, 0x05, 0xC3, 0x0F, 0x1F, 0x40, 0x00]), [1]);
        assert_eq!(found(&[0x0F, 0x05, 0xC3, 0x55, 0x48]), [], "another function");
        assert_eq!(found(&[0x0F, 0x05, 0xC3, 0x0F, 0x05]), [], "another site");
    }

    #[test]
    fn a_mapping_may_have_any_number_of_sites() {
        assert_eq!(found(&[0x0F, 0x05, 0x48, 0x3D, 0x00, 0xF0, 0xFF, 0xFF].repeat(3000)).len(), 3000);
    }

    #[test]
    fn cached_sites_must_match_the_code() {
        let code =
            [0x90, 0x0F, 0x05, 0xC3, 0x0F, 0x1F, 0x40, 0x00, 0x0F, 0x05, 0x48, 0x3D, 0x00, 0xF0, 0xFF, 0xFF, 0xC3];
        let found = Sites::find(&code, unsure);
        let encoded: Vec<[u32; 2]> = found.as_slice().iter().map(|site| site.encode().unwrap()).collect();
        let known = |code: &[u8], encoded: &[[u32; 2]]| {
            Sites::decode(code, encoded.iter().copied()).map(|sites| sites.as_slice().to_vec())
        };
        assert_eq!(encoded.len(), 2);
        assert_eq!(known(&code, &encoded), Some(found.as_slice().to_vec()));
        assert_eq!(known(&code[1..], &encoded), None, "other code");
        assert_eq!(known(&code, &[[encoded[0][0], encoded[0][1] + 1]]), None, "another form");
        assert_eq!(known(&code, &[[u32::MAX, 0]]), None, "past the end");
    }
}
