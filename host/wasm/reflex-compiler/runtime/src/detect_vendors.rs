//! The prefixes of tokens, and the format of what follows each. This file is data only.
//!
//! Source: the formats that vendors publish, crypt(5), Microsoft's `security-utilities`, and the rule
//! sets of gitleaks, Betterleaks, TruffleHog, Nosey Parker and Kingfisher. Minimum lengths are generous,
//! because vendors change lengths without notice. Public keys and ids are left out, except AWS's.

/// The format of a token after its prefix. The numbers are minimum lengths.
#[derive(Clone, Copy)]
pub(crate) enum Body {
    /// Letters and digits.
    Plain(u8),
    /// Hexadecimal digits.
    Hex(u8),
    /// Letters, digits, `-` and `_`.
    Url(u8),
    /// As `Url`, but not words. For a prefix that also starts identifiers.
    Random(u8),
    /// As `Url`, in segments that dots separate.
    Dotted(u8),
    /// Base64 in either alphabet.
    Base64(u8),
    /// The path of a webhook's URL.
    Path,
    /// The rest of an AWS access key id.
    AwsId,
    /// The parameters, salt and hash of a password.
    Crypt,
    /// A private key without its `BEGIN` line. The prefix is the start of its encoding.
    Der,
    /// The prefix is a marker within a key, which has this many bytes before and after it.
    Marked(u8, u8),
    Jwt,
    Bearer,
    Basic,
    /// A password. The prefix is a keyword, and is not part of the match.
    Keyword,
}

use Body::{AwsId, Base64, Crypt, Der, Dotted, Hex, Keyword, Marked, Plain, Random, Url};

/// Prefixes of at least three bytes, by vendor.
#[rustfmt::skip]
pub(crate) const PREFIXES: &[(&str, Body)] = &[
    ("eyJ", Body::Jwt), ("Bearer ", Body::Bearer), ("bearer ", Body::Bearer),
    ("Basic ", Body::Basic),
    // `.netrc`, SQL, Dockerfiles, Redis.
    ("password ", Keyword), ("PASSWORD ", Keyword), ("IDENTIFIED BY ", Keyword),
    ("requirepass ", Keyword),
    // Password hashes.
    ("$1$", Crypt), ("$2a$", Crypt), ("$2b$", Crypt), ("$2y$", Crypt), ("$5$", Crypt),
    ("$2x$", Crypt), ("$8$", Crypt),
    ("$6$", Crypt), ("$y$", Crypt), ("$apr1$", Crypt), ("$argon2", Crypt), ("$pbkdf2", Crypt),
    // PEM private keys in Base64, as in a kubeconfig: PKCS #8, RSA, EC, OpenSSH.
    ("LS0tLS1CRUdJTiBQUklW", Base64(60)), ("LS0tLS1CRUdJTiBSU0EgUFJJ", Base64(60)),
    ("LS0tLS1CRUdJTiBFQyBQUklW", Base64(60)), ("LS0tLS1CRUdJTiBPUEVOU1NI", Base64(60)),
    ("LS0tLS1CRUdJTiBEU0EgUFJJ", Base64(60)),
    // Private keys: RSA and DSA, EC on four curves, EC in PKCS #8, Ed25519 and X25519, OpenSSH.
    ("MII", Der), ("MHcCAQEEI", Der), ("MHQCAQEEI", Der), ("MIGkAgEBBD", Der), ("MIHcAgEBBE", Der),
    ("MIGHAgEAMBMG", Der), ("MIGTAgEAMBMG", Der), ("MIGEAgEAMBAG", Der), ("MIG2AgEAMBAG", Der),
    ("MIHuAgEAMBAG", Der), ("MEECAQAwEwYH", Der), ("MC4CAQAwBQYDK2V", Der),
    ("b3BlbnNzaC1rZXktdjE", Der),
    // Microsoft: the common format of Azure OpenAI, AI Services, DevOps and others; Entra.
    ("JQQJ9", Marked(52, 27)), ("7Q~", Marked(3, 31)), ("8Q~", Marked(3, 31)),
    // Azure Storage, Cosmos DB, Batch, Machine Learning, API Management.
    ("+ASt", Marked(76, 6)), ("ACDb", Marked(76, 6)), ("+ABa", Marked(76, 6)),
    ("+AMC", Marked(76, 6)), ("APIM", Marked(76, 6)),
    // Azure Service Bus, Event Hubs, Relay, IoT, Cache for Redis, Event Grid.
    ("+ASb", Marked(33, 6)), ("+AEh", Marked(33, 6)), ("+ARm", Marked(33, 6)),
    ("AIoT", Marked(33, 6)), ("AzCa", Marked(33, 6)), ("AZEG", Marked(33, 6)),
    // Azure Functions, AI Search, Container Registry.
    ("AzFu", Marked(44, 6)), ("AzSe", Marked(42, 6)), ("+ACR", Marked(42, 6)),
    // kgents.
    ("kgk_", Url(20)),
    // OpenAI, Anthropic, OpenRouter, DeepSeek and others.
    ("sk-", Random(20)), ("sk_", Plain(32)),
    // Groq, xAI, Hugging Face, Replicate, Perplexity, NVIDIA, Cerebras.
    ("gsk_", Plain(20)), ("xai-", Plain(20)), ("hf_", Plain(30)), ("r8_", Plain(30)),
    ("pplx-", Plain(30)), ("nvapi-", Url(30)), ("csk-", Plain(30)),
    // LangSmith, Pinecone, Tavily, Jina.
    ("lsv2_", Url(30)), ("pcsk_", Url(30)), ("tvly-", Url(24)), ("jina_", Url(50)),
    // Fireworks, Together, Voyage, Cartesia, RunPod, Weights & Biases, LlamaCloud.
    ("fw_", Random(22)), ("tgp_v1_", Url(40)), ("pa-", Random(43)), ("sk_car_", Random(20)),
    ("rpa_", Plain(30)), ("wandb_v1_", Url(40)), ("llx-", Plain(40)), ("api_org_", Plain(30)),
    // Firecrawl, E2B, Apify, Browserbase, Prefect.
    ("fc-", Hex(32)), ("e2b_", Hex(32)), ("apify_api_", Plain(30)), ("bb_live_", Url(20)),
    ("pnu_", Plain(36)), ("pnb_", Plain(36)),
    // AWS, Amazon, Alibaba Cloud.
    ("bedrock-api-key-", Base64(28)), ("da2-", Plain(26)), ("amzn.mws.", Url(36)),
    ("Atza|", Base64(60)), ("Atzr|", Base64(60)), ("LTAI", Plain(16)),
    ("AKIA", AwsId), ("ASIA", AwsId), ("ABIA", AwsId), ("ACCA", AwsId), ("ABSK", Base64(60)),
    // Google.
    ("AIza", Url(30)), ("ya29.", Dotted(20)), ("GOCSPX-", Url(20)), ("1//0", Url(40)),
    ("AQ.", Random(40)),
    // GitHub.
    ("ghp_", Plain(20)), ("gho_", Plain(20)), ("ghu_", Plain(20)), ("ghs_", Dotted(20)),
    ("ghr_", Plain(20)), ("github_pat_", Url(22)),
    // GitLab.
    ("glpat-", Dotted(20)), ("gldt-", Dotted(20)), ("glrt-", Dotted(20)), ("glptt-", Url(20)),
    ("glcbt-", Url(20)), ("gloas-", Url(20)), ("glagent-", Url(20)), ("GR1348941", Url(20)),
    ("glft-", Url(20)), ("glimt-", Url(20)), ("glsoat-", Url(20)), ("glffct-", Url(20)),
    ("glrtr-", Dotted(20)), ("glwt-", Dotted(20)),
    // Buildkite, CircleCI, Sourcegraph, OpenShift, Dependency-Track, StackHawk.
    ("bkua_", Url(40)), ("bkaa_", Dotted(40)), ("bkaj_", Dotted(40)), ("bkar_", Dotted(40)),
    ("bkct_", Dotted(40)), ("CCIPAT_", Url(40)), ("CCIPRJ_", Url(40)), ("sgp_", Random(40)),
    ("sha256~", Url(43)), ("odt_", Random(32)), ("hawk.", Dotted(41)),
    // Slack, Discord, Teams, Zapier, Meta.
    ("xoxe.", Dotted(30)), ("xoxd-", Base64(30)), ("discordapp.com/api/webhooks/", Base64(30)),
    ("webhook.office.com/", Body::Path), ("outlook.office.com/webhook/", Body::Path),
    ("hooks.zapier.com/hooks/catch/", Base64(10)), ("EAA", Plain(90)),
    ("xoxb-", Url(10)), ("xoxp-", Url(10)), ("xoxa-", Url(10)), ("xoxr-", Url(10)),
    ("xoxs-", Url(10)), ("xoxc-", Url(10)), ("xoxe-", Url(10)), ("xapp-", Url(20)),
    ("hooks.slack.com/", Base64(30)), ("discord.com/api/webhooks/", Base64(30)),
    // Stripe, Square, Shopify.
    ("sk_live_", Plain(10)), ("sk_test_", Plain(10)), ("rk_live_", Plain(10)),
    ("rk_test_", Plain(10)), ("whsec_", Base64(24)), ("sq0atp-", Url(22)), ("sq0csp-", Url(40)),
    ("shpat_", Plain(30)), ("shpca_", Plain(30)), ("shppa_", Plain(30)), ("shpss_", Plain(30)),
    ("sk_org_", Url(20)), ("EAAA", Random(60)),
    // Braintree, Paddle, Flutterwave, Plaid, EasyPost, Shippo, Duffel.
    ("access_token$production$", Crypt), ("pdl_live_apikey_", Url(40)), ("FLWSECK", Url(18)),
    ("access-production-", Random(36)), ("EZAK", Plain(50)), ("shippo_live_", Hex(40)),
    ("duffel_live_", Url(40)),
    // crates.io, Clojars.
    ("cio", Random(32)), ("CLOJARS_", Plain(60)),
    // npm, PyPI, RubyGems, NuGet, Docker Hub, JFrog.
    ("npm_", Plain(30)), ("pypi-", Url(50)), ("rubygems_", Hex(40)), ("oy2", Plain(43)),
    ("dckr_pat_", Url(20)), ("dckr_oat_", Url(20)), ("AKCp", Plain(60)),
    ("cmVmdGtu", Plain(50)),
    // SendGrid, Brevo, Mailgun, Resend, MailerSend.
    ("xsmtpsib-", Url(60)), ("re_", Random(30)), ("mlsn.", Plain(30)),
    ("SG.", Dotted(40)), ("xkeysib-", Url(60)), ("key-", Hex(32)),
    // DigitalOcean, Fly.io, Netlify, Heroku, Tailscale, Supabase, PlanetScale.
    ("dop_v1_", Plain(40)), ("doo_v1_", Plain(40)), ("dor_v1_", Plain(40)), ("fo1_", Url(40)),
    ("nfp_", Plain(30)), ("HRKU-", Url(30)), ("tskey-", Url(20)), ("sbp_", Plain(40)),
    ("sb_secret_", Url(20)), ("pscale_tkn_", Dotted(30)), ("pscale_pw_", Dotted(30)),
    // Cloudflare, Vercel, Render, Neon, Aiven, Fly.io, HCP Terraform, Mapbox.
    ("cfk_", Plain(40)), ("cfut_", Plain(40)), ("cfat_", Plain(40)), ("vcp_", Plain(24)),
    ("vck_", Plain(24)), ("vci_", Plain(24)), ("vca_", Plain(24)), ("vcr_", Plain(24)),
    ("rnd_", Plain(24)), ("napi_", Plain(50)), ("AVNS_", Url(16)), ("fm2_", Base64(100)),
    ("atlasv1.", Url(60)), ("sk.eyJ", Dotted(40)), ("pscale_oauth_", Dotted(30)),
    // 1Password.
    ("ops_eyJ", Base64(100)),
    // Vault, Doppler, age, Pulumi, Databricks.
    ("hvs.", Url(20)), ("hvb.", Url(20)), ("hvr.", Url(20)), ("dp.pt.", Dotted(40)),
    ("dp.st.", Dotted(40)), ("dp.ct.", Dotted(40)), ("dp.sa.", Dotted(40)),
    ("dp.scim.", Dotted(40)), ("dp.audit.", Dotted(40)),
    ("AGE-SECRET-KEY-1", Plain(50)), ("pul-", Hex(40)), ("dapi", Hex(32)),
    // Grafana, New Relic, Sentry, Dynatrace, SonarQube.
    ("glsa_", Url(32)), ("glc_", Base64(32)), ("NRAK-", Plain(27)), ("sntrys_", Base64(40)),
    ("sntryu_", Plain(40)), ("dt0c01.", Dotted(80)), ("squ_", Hex(40)), ("sqp_", Hex(40)),
    ("sqa_", Hex(40)), ("NRAA-", Hex(27)), ("NRII-", Url(25)), ("NRIQ-", Url(25)),
    ("eyJrIjoi", Base64(40)), ("dt0s", Dotted(80)),
    // PostHog, HubSpot, Contentful, Typeform, ReadMe, Dropbox, Adobe, Adafruit.
    ("phx_", Plain(40)), ("pat-na1-", Url(36)), ("pat-eu1-", Url(36)), ("CFPAT-", Url(40)),
    ("tfp_", Random(40)), ("rdme_", Plain(60)), ("sl.", Dotted(120)), ("p8e-", Url(32)),
    ("aio_", Plain(28)),
    // Atlassian, Linear, Notion, Figma, Postman.
    ("ATATT", Base64(60)), ("lin_api_", Plain(30)), ("ntn_", Plain(40)), ("figd_", Url(30)),
    ("PMAK-", Url(50)), ("ATBB", Plain(28)), ("ATCTT", Base64(60)), ("lin_oauth_", Plain(30)),
    ("secret_", Plain(43)), ("figp_", Url(40)), ("BBDC-", Base64(40)),
    // Buildkite, Docker Swarm, Portainer, Octopus Deploy, Harness, Mergify, Infracost, Aikido.
    ("bkpat_", Dotted(40)), ("bkps_", Dotted(40)), ("bkpt_", Dotted(40)), ("SWMTKN-1-", Url(60)),
    ("SWMKEY-1-", Base64(40)), ("ptr_", Random(40)), ("API-", Plain(26)), ("pat.", Dotted(68)),
    ("sat.", Dotted(68)), ("mergify_application_key_", Url(40)), ("ico-", Plain(32)),
    ("AIK_CI_", Plain(20)), ("AIK_SECRET_", Plain(60)),
    // MongoDB Atlas, Astra DB, CockroachDB, Deno, Fly.io, Cloudflare, Cloudsmith.
    ("mdb_sa_sk_", Url(40)), ("AstraCS:", Plain(20)), ("CCDB1_", Url(60)),
    ("ddp_", Plain(36)), ("ddw_", Plain(36)), ("fm1a_", Base64(100)), ("fm1r_", Base64(100)),
    ("v1.0-", Url(170)), ("csa_", Plain(36)),
    // Salesforce, Zoho, Devin, Sourcegraph Cody, Voiceflow, Frame.io, OneSignal, Rootly, WakaTime.
    ("5Aep861", Dotted(60)), ("1000.", Dotted(65)), ("cog_", Plain(52)), ("slk_", Hex(64)),
    ("VF.DM.", Dotted(40)), ("fio-u-", Base64(60)), ("os_v2_", Url(100)), ("rootly_", Hex(64)),
    ("waka_", Url(36)),
    // Asaas, Mercury, Ramp, Polar, Persona, Plaid, EasyPost, Shippo, Duffel.
    ("$aact_", Url(24)), ("mercury_production_", Url(40)), ("ramp_sec_", Plain(48)),
    ("polar_at_", Url(20)), ("polar_oat_", Url(20)), ("polar_pat_", Url(20)),
    ("persona_production_", Random(20)), ("access-sandbox-", Random(36)), ("EZTK", Plain(50)),
    ("shippo_test_", Hex(40)), ("duffel_test_", Url(40)),
    // 1Password, Unkey, Zuplo, Samsara, Pinterest, SettleMint, New Relic.
    ("A3-", Random(36)), ("unkey_", Plain(20)), ("zpka_", Url(40)), ("samsara_api_", Plain(26)),
    ("pina_", Random(20)), ("sm_pat_", Plain(16)), ("sm_aat_", Plain(16)), ("sm_sat_", Plain(16)),
    ("NRRA-", Hex(42)),
];
