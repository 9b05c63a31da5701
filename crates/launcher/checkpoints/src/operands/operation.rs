//! Says which arithmetic an instruction or a function of libm does for one lane of its result. It runs nothing.

use super::{Slot, Source};
use crate::inspector::Step;
use iced_x86::{Mnemonic as M, Register};

/// The functions of libm with one floating-point argument, and with two.
const UNARY: &str = "acos acosh asin asinh atan atanh cbrt ceil cos cosh erf erfc exp exp10 exp2 expm1 fabs floor frexp \
    ldexp lgamma llrint llround log log10 log1p log2 lrint lround modf nearbyint rint round scalbn sin sincos sinh sqrt \
    tan tanh tgamma trunc";
const BINARY: &str = "atan2 copysign fdim fmax fmin fmod hypot nextafter pow remainder";

/// What an [`Operation`] computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `a + b`
    Sum,
    /// `a - b`
    Difference,
    /// `a * b`
    Product,
    /// `a / b`
    Quotient,
    /// `a % b`
    Remainder,
    /// A product of the first two operands, plus the third.
    Fused {
        /// The product is negated.
        negates: bool,
        /// The third operand is subtracted.
        subtracts: bool,
    },
    /// The smaller operand.
    Minimum,
    /// The larger operand.
    Maximum,
    /// A shift, with its operator.
    Shift(&'static str),
    /// `a & b`
    And,
    /// The first operand is inverted.
    AndNot,
    /// `a | b`
    Or,
    /// `a ^ b`
    Xor,
    /// It gives flags or a mask.
    Comparison,
    /// A function, with its name.
    Function(&'static str),
    /// The same number in another type, or changed by a constant.
    Conversion,
}

impl Kind {
    /// Whether each bit of the result depends only on the same bit of the operands.
    pub fn is_bitwise(self) -> bool {
        matches!(self, Self::And | Self::AndNot | Self::Or | Self::Xor)
    }

    /// The operation as C would write it.
    pub fn expression(self, operands: &[&str]) -> String {
        let call = |name| format!("{name}({})", operands.join(", "));
        let infix = |sign| operands.join(&format!(" {sign} "));
        match self {
            Self::Sum => infix("+"),
            Self::Difference => infix("-"),
            Self::Product => infix("*"),
            Self::Quotient => infix("/"),
            Self::Remainder => infix("%"),
            Self::Fused { negates, subtracts } => {
                let product = operands[..2].join(" * ");
                let product = if negates { format!("-({product})") } else { product };
                format!("{product} {} {}", if subtracts { '-' } else { '+' }, operands[2])
            }
            Self::Minimum => call("min"),
            Self::Maximum => call("max"),
            Self::Shift(sign) => infix(sign),
            Self::And => infix("&"),
            Self::AndNot => format!("~{}", infix("&")),
            Self::Or => infix("|"),
            Self::Xor => infix("^"),
            Self::Comparison => infix("with"),
            Self::Function(name) => call(name),
            Self::Conversion => call(""),
        }
    }
}

/// One operation on scalars.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// What it computes.
    pub kind: Kind,
    /// Each has at most eight bytes.
    pub inputs: Vec<Slot>,
    /// The inputs are floating-point numbers.
    pub takes_floats: bool,
    /// The result is one.
    pub gives_float: bool,
}

/// What an instruction does for some bytes of its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It computes them.
    Computes(Operation),
    /// It takes them from there.
    Copies(Slot),
    /// It takes the second source if the top bit of `mask` is set, and else the first. `None` stands for zero.
    Blends {
        /// The same lane of the mask.
        mask: Slot,
        /// The same lane of each source.
        sources: [Option<Slot>; 2],
    },
    /// It takes the one of `lanes` that the low bits of `index` name.
    Permutes {
        /// The same lane of the indices.
        index: Slot,
        /// All lanes of the sources.
        lanes: Vec<Slot>,
    },
}

impl Operation {
    fn new(kind: Kind, inputs: Vec<Slot>, is_float: bool) -> Self {
        Self { kind, inputs, takes_floats: is_float, gives_float: is_float && kind != Kind::Comparison }
    }

    /// The comparison with which `test` sets the flags.
    pub fn of_test(test: &Step) -> Self {
        let float_bytes = match test.stem().trim_start_matches('u') {
            "comiss" => Some(4),
            "comisd" => Some(8),
            _ => None,
        };
        let inputs = test.inputs().into_iter().map(|it| Slot { size: float_bytes.unwrap_or(it.size), ..it });
        Self::new(Kind::Comparison, inputs.filter(|it| it.size <= 8).collect(), float_bytes.is_some())
    }

    /// A call of the function of libm with this `name`.
    pub fn of_function(name: &str) -> Option<Self> {
        let known = |name| {
            let find = |(all, count): (&'static str, u32)| Some((all.split(' ').find(|&it| it == name)?, count));
            [(UNARY, 1), (BINARY, 2), ("fma", 3)].into_iter().find_map(find)
        };
        let ((name, count), size) = known(name).zip(Some(8)).or_else(|| known(name.strip_suffix('f')?).zip(Some(4)))?;
        let kind = match name {
            "fmin" => Kind::Minimum,
            "fmax" => Kind::Maximum,
            "fma" => Kind::Fused { negates: false, subtracts: false },
            _ => Kind::Function(name),
        };
        let inputs = (0..count).map(|number| Slot { size, ..Slot::of(Register::XMM0 + number) }).collect();
        Some(Self { gives_float: !name.contains("lr"), ..Self::new(kind, inputs, true) })
    }
}

/// What `step` does for `slot`, which it writes, unless [`Step::source`] says all that is known.
pub fn effect(step: &Step, slot: Slot) -> Option<Effect> {
    let source = step.source(slot);
    let operands = step.operands();
    if source == Source::Constant || slot.size > 8 {
        return None;
    }
    let stem = step.stem();
    if stem.starts_with("cvt") || operands.iter().any(|it| it.register.is_vector_register()) {
        let offset = slot.start.checked_sub(operands[0].start)?;
        return Vector { step, operands, offset, size: slot.size }.effect(&stem);
    }
    let Source::Several(mut inputs) = source else { return None };
    if inputs.len() != 2 || inputs.iter().any(|it| it.size > 8) {
        return None;
    }
    let kind = match step.instruction.mnemonic() {
        M::Add | M::Xadd | M::Lea => Kind::Sum,
        M::Sub => Kind::Difference,
        M::Imul | M::Mul => Kind::Product,
        M::Div | M::Idiv if slot.register == Register::RDX => Kind::Remainder,
        M::Div | M::Idiv => Kind::Quotient,
        M::Shl | M::Shlx => Kind::Shift("<<"),
        M::Shr | M::Shrx | M::Sar | M::Sarx => Kind::Shift(">>"),
        M::And => Kind::And,
        M::Andn => Kind::AndNot,
        M::Or => Kind::Or,
        M::Xor => Kind::Xor,
        _ => return None,
    };
    for input in &mut inputs {
        input.size = input.size.min(operands[0].size);
    }
    Some(Effect::Computes(Operation::new(kind, inputs, false)))
}

/// An instruction of SSE or AVX, and the wanted bytes of its result.
struct Vector<'a> {
    step: &'a Step,
    operands: Vec<Slot>,
    offset: u64,
    size: u64,
}

/// The size of an element and whether it is a floating-point number, by the letters that a mnemonic has for it.
fn element_type(letters: &str) -> Option<(u64, bool)> {
    match letters.trim_start_matches('u') {
        "ss" | "ps" => Some((4, true)),
        "sd" | "pd" => Some((8, true)),
        "b" => Some((1, false)),
        "w" => Some((2, false)),
        "d" | "dq" => Some((4, false)),
        "q" | "qq" | "si" => Some((8, false)),
        _ => None,
    }
}

impl Vector<'_> {
    fn element(&self, operand: Slot, index: u64, bytes: u64) -> Option<Slot> {
        let is_broadcast = operand.is_memory() && self.step.instruction.is_broadcast();
        operand.part(if is_broadcast { 0 } else { index * bytes }, bytes)
    }

    /// The wanted lane of each of the last `count` operands.
    fn lanes(&self, count: usize, bytes: u64) -> Option<Vec<Slot>> {
        let sources = &self.operands[self.operands.len().checked_sub(count)?..];
        sources.iter().map(|&it| self.element(it, self.offset / bytes, bytes)).collect()
    }

    fn computes(&self, kind: Kind, count: usize, (bytes, is_float): (u64, bool)) -> Option<Effect> {
        Some(Effect::Computes(Operation::new(kind, self.lanes(count, bytes)?, is_float)))
    }

    /// A scalar instruction leaves the other lanes as they were.
    fn kept(&self, operand: usize) -> Option<Effect> {
        self.operands[operand].part(self.offset, self.size).map(Effect::Copies)
    }

    fn effect(&self, stem: &str) -> Option<Effect> {
        let bitwise = |kind| self.computes(kind, 2, (self.size, false));
        let bare = stem.strip_prefix('p').unwrap_or(stem);
        match bare {
            _ if bare.starts_with("andn") => bitwise(Kind::AndNot),
            _ if bare.starts_with("and") => bitwise(Kind::And),
            _ if bare.starts_with("or") => bitwise(Kind::Or),
            _ if bare.starts_with("xor") => bitwise(Kind::Xor),
            _ if bare.starts_with("blendv") || bare.starts_with("maskmov") => self.blend(bare),
            _ if bare.starts_with("blendm") => self.kept(2),
            _ if let Some(types) = stem.strip_prefix("cvt") => {
                self.conversion(types.trim_start_matches('t').split_once('2')?)
            }
            _ if let Some(types) = bare.strip_prefix("movsx").or(bare.strip_prefix("movzx")) => {
                self.conversion(types.split_at_checked(1)?)
            }
            _ if let Some(name) = stem.strip_prefix("perm") => self.permutation(name),
            _ if bare.len() < stem.len() => self.of_integers(bare),
            _ => self.of_floats(stem),
        }
    }

    fn blend(&self, name: &str) -> Option<Effect> {
        let lane = |it: Slot| it.part(self.offset, self.size);
        let (mask, sources) = match self.operands[..] {
            [target, mask, source] if name.starts_with("mask") => {
                (mask, [lane(target).filter(|it| it.is_memory()), lane(source)])
            }
            [_, left, right, mask] => (mask, [lane(left), lane(right)]),
            [left, right] => (Slot::of(Register::XMM0), [lane(left), lane(right)]),
            _ => return None,
        };
        Some(Effect::Blends { mask: lane(mask)?, sources })
    }

    fn permutation(&self, name: &str) -> Option<Effect> {
        let &[first, second, third] = &self.operands[..] else { return None };
        let (indices, tables, letters) = match name.split_once('2') {
            Some(("t", letters)) => (second, vec![first, third], letters),
            Some(("i", letters)) => (first, vec![second, third], letters),
            _ => (second, vec![third], name),
        };
        let (bytes, _) = element_type(letters).filter(|&(bytes, _)| bytes == self.size)?;
        let lanes =
            tables.into_iter().flat_map(|it| (0..first.size / bytes).map(move |index| self.element(it, index, bytes)));
        Some(Effect::Permutes { index: indices.part(self.offset, bytes)?, lanes: lanes.collect::<Option<_>>()? })
    }

    fn conversion(&self, (from, to): (&str, &str)) -> Option<Effect> {
        let ((from_bytes, takes_floats), (to_bytes, gives_float)) = element_type(from).zip(element_type(to))?;
        if to.starts_with('s') && self.offset >= to_bytes {
            return self.kept(self.operands.len() - 2);
        }
        let input = self.element(*self.operands.last()?, self.offset / to_bytes, from_bytes)?;
        Some(Effect::Computes(Operation { kind: Kind::Conversion, inputs: vec![input], takes_floats, gives_float }))
    }

    fn of_integers(&self, name: &str) -> Option<Effect> {
        let (verb, letter) = name.split_at_checked(name.len().checked_sub(1)?)?;
        let has_constant = self.step.instruction.op_count() as usize > self.operands.len();
        let (kind, count) = match verb {
            "add" => (Kind::Sum, 2),
            "sub" => (Kind::Difference, 2),
            "mull" => (Kind::Product, 2),
            "muld" | "mulud" => {
                let halves = self.lanes(2, 8)?.into_iter().map(|it| Slot { size: 4, ..it }).collect();
                return Some(Effect::Computes(Operation::new(Kind::Product, halves, false)));
            }
            "mins" | "minu" => (Kind::Minimum, 2),
            "maxs" | "maxu" => (Kind::Maximum, 2),
            "cmpgt" | "cmpeq" if self.operands[0].size >= 16 => (Kind::Comparison, 2),
            "abs" => (Kind::Conversion, 1),
            "sll" | "srl" | "sra" if has_constant => (Kind::Conversion, 1),
            _ => return None,
        };
        self.computes(kind, count, element_type(letter)?)
    }

    fn of_floats(&self, name: &str) -> Option<Effect> {
        let (verb, letters) = name.split_at_checked(name.len().checked_sub(2)?)?;
        let (bytes, _) = element_type(letters)?;
        let is_even = (self.offset / bytes).is_multiple_of(2);
        let (kind, count) = match verb {
            "addsub" if is_even => (Kind::Difference, 2),
            "add" | "addsub" | "hadd" => (Kind::Sum, 2),
            "sub" | "hsub" => (Kind::Difference, 2),
            "mul" => (Kind::Product, 2),
            "div" => (Kind::Quotient, 2),
            "min" => (Kind::Minimum, 2),
            "max" => (Kind::Maximum, 2),
            "cmp" if self.operands[0].size >= 16 => (Kind::Comparison, 2),
            "sqrt" => (Kind::Function("sqrt"), 1),
            "rsqrt" | "rsqrt14" => (Kind::Function("1 / sqrt"), 1),
            "rcp" | "rcp14" => (Kind::Function("1 / "), 1),
            "round" | "rndscale" => (Kind::Conversion, 1),
            _ if verb.starts_with("fm") || verb.starts_with("fnm") => {
                // `fmaddsub` subtracts in even lanes, and `fmsubadd` in odd ones.
                let subtracts = if is_even {
                    verb.trim_end_matches(char::is_numeric).ends_with("sub")
                } else {
                    verb.contains("msub")
                };
                (Kind::Fused { negates: verb.starts_with("fn"), subtracts }, 3)
            }
            _ => return None,
        };
        if letters.starts_with('s') && self.offset >= bytes {
            return self.kept(self.operands.len().checked_sub(count.max(2))?);
        }
        let mut inputs = self.lanes(count, bytes)?;
        if verb.starts_with('h') {
            let source = self.operands.last_chunk::<2>()?[(self.offset % 16 / 8) as usize];
            let first = self.offset / 16 * 16 / bytes + self.offset % 8 / bytes * 2;
            inputs = vec![self.element(source, first, bytes)?, self.element(source, first + 1, bytes)?];
        } else if verb.ends_with("132") {
            inputs.swap(1, 2);
        } else if verb.ends_with("231") {
            inputs.rotate_left(1);
        }
        Some(Effect::Computes(Operation::new(kind, inputs, true)))
    }
}
