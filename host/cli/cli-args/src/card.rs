//! The arguments of `kgents card`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use kgents_config::values::{HttpUrl, KeySource};

/// `kgents card …`
#[derive(Debug, Subcommand)]
pub enum CardCommand {
    /// Verify a card's signatures, and show the signer and any fields not covered
    ///
    /// Exits with 1 if the card has no valid signature from a trusted signer. Without --key,
    /// the trusted signers are those under `cards` in mesh.yaml.
    #[command(
        after_help = "Examples:\n  kgents card verify planner\n  kgents card verify https://agents.example.com/.well-known/agent-card.json --key acme.pem\n  kgents card verify planner --served"
    )]
    Verify(CardVerifyArgs),
    /// Sign a card file, in both the A2A specification's and the SDKs' canonical form
    ///
    /// Prints the signed card. Existing signatures are kept.
    #[command(
        after_help = "Examples:\n  openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out card.key\n  kgents card sign agent-card.json --key card.key > signed.json"
    )]
    Sign(CardSignArgs),
    /// Show a card's signature headers and the fields they omit, without verifying them
    #[command(
        after_help = "Examples:\n  kgents card show planner\n  kgents card show agent-card.json --output json"
    )]
    Show(CardShowArgs),
}

/// Selects a card by file, URL or agent name.
#[derive(Debug, Args)]
pub struct CardShowArgs {
    /// A card file, the URL of a card, or the name of a registered agent
    #[arg(value_name = "FILE|URL|NAME")]
    pub card: String,
    /// For a registered agent, use the card that the mesh serves and signs
    #[arg(long)]
    pub served: bool,
}

/// `kgents card verify`
#[derive(Debug, Args)]
pub struct CardVerifyArgs {
    /// Which card.
    #[command(flatten)]
    pub card: CardShowArgs,
    /// Trust these public keys instead: a JWK, JWKS or PEM file, or a JWKS URL
    #[arg(long = "key", value_name = "FILE|URL")]
    pub keys: Vec<KeySource>,
}

/// `kgents card sign`
#[derive(Debug, Args)]
pub struct CardSignArgs {
    /// Card file (JSON)
    #[arg(value_name = "FILE")]
    pub card: PathBuf,
    /// Private key file: PEM (PKCS #8) for ES256, EdDSA or RS256
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// Key ID for the signatures (`kid`) [default: 16 digits of the public key's digest]
    #[arg(long, value_name = "ID")]
    pub key_id: Option<String>,
    /// URL of the published public key, to include in the signatures (`jku`)
    #[arg(long, value_name = "URL")]
    pub jku: Option<HttpUrl>,
    /// Write the public key to this file as a JWKS, for publishing at the --jku URL
    #[arg(long, value_name = "FILE")]
    pub jwks: Option<PathBuf>,
}
